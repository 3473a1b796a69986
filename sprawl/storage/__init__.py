"""The storage engine: the memory and disk tiers of every partition replica on a broker.

Start with `log/log.py`, which appends batches, and `manager.py`, which opens and closes a broker's logs. `files` has
the file formats and the index, `wal` the format and replay of the write-ahead log, and `cleanup` retention, compaction
and scrubbing. `docs/inside/storage-files.md` describes the layout on disk.
"""
