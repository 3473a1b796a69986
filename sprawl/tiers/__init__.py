"""The cloud tier: uploads closed segments to an object store, and serves the records that are no longer on disk.

The topic `__sprawl_tier` defines what the tier contains: an object counts only after a record lists it, and is deleted
only after a record says so. The tier never blocks a producer, and the disk retains every record that the tier lacks.

`upload` writes to the `bucket`, `read` serves fetches from it, and `cleanup` deletes from it. `backup`, `restore`,
`audit` and `region` provide disaster recovery, and `service.py` assembles the parts. `objects` is the interface to the
stores, and `diskless` the journal of diskless topics. Start with `catalog/catalog.py`, then `upload/archiver.py`.
"""
