"""A broker's partitions: leading, following, the high watermark, and the requests that wait for it.

This package appends and reads records, and applies changes in the metadata image. It does not parse requests or elect
leaders. Start with `partition.py`, then read `replica.py`.
"""
