"""Runs of Raft and MultiPaxos groups that replicate a user's class.

ledger    the class
model     one plain instance of it, with which members and clients must agree
clients   install the class, call it, and upgrade it
hazards   calls that kill members
run       one seed, on hosts with slow threads
"""
