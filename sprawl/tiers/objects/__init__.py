"""Object stores for the cloud tier: S3, Google Cloud Storage, Azure Blob Storage or a directory, behind one interface.

`open_store` takes a URL and a `Runtime`, and returns an `ObjectStore` that puts, gets, lists and deletes immutable
objects. Each request has a deadline, and each object has a checksum. This package is independent of segments, topics
and metadata. Start with `contract.py`, then read `store.py` and `errors.py`.
"""
