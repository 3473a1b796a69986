"""Replica placement: proposes the nodes that should hold each partition. Pure; the controller commits proposals.

Read `dht.py` first, the one-hop DHT: a hash maps each partition to its owners, bounded by fair shares.
"""
