"""The settings of brokers, topics and groups: their names, valid values and sources. Start with `broker.py`."""
