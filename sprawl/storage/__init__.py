"""One partition replica's records on this node: the hot tail in memory, segment files on disk, an index beside them.

Read `log.py` first: it appends, and names its parts. A log stands on `tail.py` (memory), `segment.py` (one file),
`index.py` (RocksDB: what can be looked up by key), `epochs.py` and `producers.py` (pure), and `recovery.py` (what a
restart finds). `manager.py` opens, ticks and closes the logs of a node. `docs/inside/storage-files.md` has the layout
on disk.
"""
