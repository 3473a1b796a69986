"""Reports current and predicted hot partitions, with their top keys and clients. Start with `hotspot_queries.py`."""
