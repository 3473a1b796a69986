"""The read path of the cloud tier: downloads segments in chunks, verifies them, and caches them in memory and on disk.

Start with `reading.py`.
"""
