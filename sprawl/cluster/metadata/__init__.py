"""The cluster's metadata: the settings, topics, brokers and producer ids that all nodes agree on.

All nodes apply the records of the metadata log to an immutable `MetadataImage`, and follow it. This package has the
data and their formats. `sprawl.cluster.raft` replicates the records, and `sprawl.cluster.controller` decides on them.

Read `image.py` first (the data), then `records.py` (the log's format), `delta.py` and `settings.py`.
"""
