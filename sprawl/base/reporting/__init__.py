"""The ways in which a node reports: its log, metric types, firing alerts, the status server and the webhook.

This package knows no other part of a node, so every layer may use it. `sprawl.node.collectors` reads the values.
"""
