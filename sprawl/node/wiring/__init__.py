"""Connects each feature to a broker.

A `*_feature.py` module builds a feature's services, lists its handlers, and starts and stops it. Start with
`groups_feature.py`, a typical example.
"""
