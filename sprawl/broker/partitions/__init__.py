"""Partitions on this node: leading, following, the high watermark, and requests that wait for it.

Appends records, reads them, and applies changes of the metadata image. This package parses no requests and elects no
leaders; the quorum does. Start with `partition.py`, then `replica.py`.
"""
