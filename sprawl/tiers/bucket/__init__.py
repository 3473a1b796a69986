"""A bucket, and the safeguards against using the wrong one or deleting the wrong objects.

Start with `bucket.py`. `fence.py` checks the bucket's `identity` and the broker's state, `trash.py` delays deletions,
and `former_objects.py` identifies the objects of a former cluster.
"""
