"""The write path of the cloud tier: uploads, merges, compacts and repairs segments, and keeps the backup current.

Start with `archiver.py`, which runs on the leader of each tiered partition.
"""
