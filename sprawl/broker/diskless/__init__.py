"""The journal: keeps the newest records of diskless partitions in the object store, until they are in tier segments.

A node puts the new batches of all diskless partitions that it leads into one object after another. Producers get their
answers when the object is stored. The next leader of a partition ends the former leader's journal, copies the rest of
the partition into its own, and goes on. Read `writer.py` first, then `tails.py` and `partitions.py`.
"""
