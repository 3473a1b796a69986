"""Times the features that handle each record, beside a peer. `measurements.py` lists them.

A cost includes the broker, its workers, and the start of each command and of DuckDB, but not the start of the query
process. A ratio that grows with the number of records shows a cost that is not linear. Single runs vary by half, so
ratios below 2 are not significant.
"""
