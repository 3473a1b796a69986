"""Object stores for the cloud tier: S3, Google Cloud Storage, Azure Blob Storage or a directory, behind one interface.

In: a URL and a `Runtime` (`open_store`). Out: an `ObjectStore`, which puts, gets, lists and deletes whole immutable
objects. Each request has a deadline, and each object a checksum. This package knows nothing of segments, topics or
metadata. Read `contract.py` first, then `store.py` and `errors.py`.
"""
