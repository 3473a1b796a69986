"""Sends and serves Sprawl's own calls between brokers, which `sprawl.base.contract` declares.

Start with `node_calls.py`.
"""
