"""Telemetry of clients (KIP-714): clients push their own metrics to the broker, as its subscriptions ask them to.

Read `client_instance.py` first: it selects the metrics that a client is to push, and judges the requests of one client,
without I/O or clock. `otlp.py` parses pushed metrics. `service.py` connects these for the request handlers, and passes
metrics on to receivers. The receivers are in `sprawl.node.collectors`.
"""
