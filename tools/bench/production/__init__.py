"""Compares Sprawl with Kafka in the recommended deployment: three replicas, SASL_SSL and ACLs.

Run it with `python -m tools.bench.production`. It needs Linux and Go, and Java for Kafka.
"""
