"""The diskless journal, which keeps a partition's newest records in the object store until they are in tier segments.

A broker writes the new batches of all diskless partitions that it leads to a sequence of objects, and acknowledges them
once the object is stored. A partition's next leader seals the former leader's journal, and copies the partition's
remaining records into its own. Start with `writer.py`, then read `tails.py` and `partitions.py`.
"""
