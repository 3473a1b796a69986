"""The log of one partition replica: append, flush, read, truncate and recover.

Start with `log.py`. An appended batch stays in memory (`tail.py`) while `flusher.py` makes it durable, through the
write-ahead log (`write_ahead.py`) or directly in its segment. `recovery.py` rebuilds the log's state after a restart.
"""
