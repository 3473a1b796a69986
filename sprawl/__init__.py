"""Sprawl: a Kafka-compatible broker.

Gossip finds nodes, the ring places partitions, the quorum stores metadata, followers replicate records, and the cloud
tier keeps old ones. `docs/architecture.md` lists the packages and their permitted imports.
"""

__version__ = "0.6.0"
