"""The Redis protocol. It parses clients' bytes, passes commands to the node, and sends replies in order.

gateway.py      what all connections of a node share
connection.py   one connection: running commands, backpressure
outlet.py       its sending side: replies in order, and messages between them
modes.py        its user, and the modes that change how its commands run
footprint.py    counts the memory that it holds
ending.py       the ways in which the node ends it
sizes.py        estimates the memory that its commands hold
room.py         limits the memory of all connections together
nowhere.py      lets a connection finish its work after its client has reset it
gate.py         refuses, queues or runs the commands that cannot go straight to the node
transaction.py  the queue of MULTI, and EXEC
splice.py       splits an encoded array of replies
slot_keys.py    finds the keys of one slot with SCAN
own.py          registers the commands that the gateway answers itself; they are in commands/

Clients never get a redirection, because the node forwards commands to the shard's leader. Clients that ask
for the cluster's map (CLUSTER SLOTS, SHARDS or NODES) can avoid that hop.
"""
