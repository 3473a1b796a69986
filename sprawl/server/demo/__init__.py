"""`sprawl demo`: runs real nodes with the traffic of a small shop, and reports what they do. Read `story.py` first.

The demo is an ordinary user of the cluster: it has settings, Kafka's protocol and the HTTP API. Its only other
influence is the invented history that it puts into the data directories (`invented_past.py`).
"""
