"""The supervisor of a cluster: it creates or resumes the members, and replaces lost ones.

supervising         its loop, and its calls
service             the interface of the work that features add to it
membership          finds, creates and adds members
opening             creates the cluster, or resumes it from its stores
creation            starts the members
initial_state       gives new members a state before they serve
interrupted_start   recognizes a first start that did not end
lost_settings       restores the settings from the stores
placement           the host of each replica; pure
repair              how to replace lost replicas; pure
slow_disks          warns of disks that are too slow for the timeouts
"""
