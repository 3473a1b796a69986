"""The cluster's metadata: the settings, topics, brokers and producer IDs that all brokers agree on.

Every broker applies the records of the metadata log to an immutable `MetadataImage`. This package defines the data and
its formats. `sprawl.cluster.raft` replicates the records, and `sprawl.cluster.controller` produces them.

Start with `image.py` for the data, then read `records.py` for the log's format, `delta.py` and `settings.py`.
"""
