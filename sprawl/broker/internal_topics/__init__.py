"""Stores the cluster's own state in topics.

`common_topic.py` is a topic that every node writes and reads. `keyed_log.py` is a partition that one coordinator owns.
"""
