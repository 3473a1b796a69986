"""Client telemetry (KIP-714): clients push their metrics to the broker according to its subscriptions.

Start with `client_instance.py`, which selects the metrics for one client and validates its requests, without I/O.
`otlp.py` parses pushed metrics. `service.py` connects both to the request handlers, and passes the metrics to the
receivers in `sprawl.node.collectors`.
"""
