"""The file format of the write-ahead log (WAL), and its replay after a crash.

Start with `write_ahead_frames.py`. The WAL's writer is `log/write_ahead.py`, because it works with each log's flusher.
"""
