"""Consumes a topic with `read_committed` isolation, and commits rows and offsets to its table atomically.

Start with `table_writer.py`.
"""
