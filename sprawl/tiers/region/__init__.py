"""Replicates the bucket to a second region, from which the cluster can be restored. Start with `second_region.py`."""
