"""Assembles one broker from the lower packages, and defines its metrics and alerts.

Start with `node.py`, the composition root, which opens the listeners and starts everything. `services.py` builds the
features of `wiring` in order, and maps each Kafka API to its handler. `collectors` reads the running services for
metrics, and `alerts` declares the alert rules; `server/http_server.py` starts both.
"""
