"""`sprawl demo`, which runs real brokers with a small shop's traffic and narrates it. Start with `story.py`.

The demo is an ordinary user of the cluster, through settings, the Kafka protocol and the HTTP API. Its only other
influence is the synthetic history that it writes to the data directories (`invented_past.py`).
"""
