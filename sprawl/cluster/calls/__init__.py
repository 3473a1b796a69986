"""Sends and answers Sprawl's own calls between nodes, which `sprawl.base.contract` declares.

Read `node_calls.py` first.
"""
