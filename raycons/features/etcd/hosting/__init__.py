"""Runs the gateways for etcd's protocol on Ray.

service         keeps a gateway on each host with a member
gateway_config  the settings of the gateways, which the members keep
actor           the Ray actor of a gateway
process         the gateway's process, in that actor or in the foreground
"""
