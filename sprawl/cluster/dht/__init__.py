"""Replica placement, which proposes the brokers for each partition. The controller commits the proposals.

Start with `dht.py`, the one-hop DHT, in which a hash maps each partition to its owners with bounded load.
"""
