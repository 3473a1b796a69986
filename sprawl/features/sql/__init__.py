"""SQL on topics: DuckDB in a process of its own, which gets the records that a query needs.

Begin with `service.py`: finds the topics of a query, reads them (`topic_records.py`), and lets a process answer it
(`query_process.py`). `statement.py` and `locked_database.py` have the limits of a query, and `topic_report.py` counts
all that an answer lacks.
"""
