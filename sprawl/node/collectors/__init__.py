"""Collects the values behind metrics and alerts: traffic, partitions, the metadata quorum, consumer groups.

Begin with `watch.py`, which assembles all of it. The services of a node are read but never changed. Metrics have the
names that dashboards for Apache Kafka use, where such a name exists, and begin with `sprawl_` otherwise. A node without
a status page collects none.
"""
