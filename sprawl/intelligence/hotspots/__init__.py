"""Reports hot partitions and overloaded brokers, with their causes and fixes. Start with `hotspot_queries.py`."""
