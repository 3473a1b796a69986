"""The operator's view of a node: its log, metrics, alerts and health checks."""
