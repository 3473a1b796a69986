"""Settings of brokers, topics and groups: names, permitted values and sources.

Begin with `broker.py`.
"""
