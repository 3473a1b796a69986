"""Stores what a release writes to disks and buckets, so that tests can open it with later versions."""
