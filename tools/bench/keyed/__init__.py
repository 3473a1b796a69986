"""Compares Sprawl with Apache Kafka under the keyed loads of `tools.keyed`. Read `__main__.py` first."""
