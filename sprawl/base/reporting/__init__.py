"""How a broker reports its state: logging, metric types, alert state, the status server and the webhook.

This package depends on no other part of a broker, so every layer can use it. `sprawl.node.collectors` supplies the
values.
"""
