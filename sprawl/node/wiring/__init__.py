"""Connects each feature to a broker.

A `*_feature.py` module builds a feature's services, lists its handlers, and starts and stops it. The other modules
support them, mostly by answering calls between brokers. Start with `groups_feature.py`, a typical example.
"""
