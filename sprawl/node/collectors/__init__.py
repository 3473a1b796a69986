"""Collects the values for metrics and alerts: traffic, partitions, the metadata quorum and consumer groups.

Start with `watch.py`, which assembles them. Collectors read a broker's services, but never change them. Metrics use the
names from Apache Kafka dashboards where one exists, and otherwise start with `sprawl_`.
"""
