"""The building blocks of a log: segment files, the RocksDB index, and the epoch, producer and transaction state.

These modules do not depend on an open log. Start with `segment.py`, then `index.py`.
"""
