"""A bucket, and the safeguards against deleting the wrong objects.

Start with `bucket.py`. `fence.py` stops a broker with outdated state, `trash.py` delays deletions, and
`former_objects.py` protects the objects of a former cluster.
"""
