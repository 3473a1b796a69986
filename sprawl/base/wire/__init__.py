"""The network layer: listeners, pipelined connections with backpressure, and the inter-broker client.

This package handles frames and headers, but not topics or groups. A listener owns connections (`connection.py`), and
each connection's pipeline (`pipeline.py`) passes its requests to the `Dispatcher`.
"""
