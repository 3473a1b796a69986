"""Background maintenance of logs: retention, compaction, and scrubbing for corrupt records.

Start with `compaction.py` for the rules of compaction, and `cleaner.py` for the task that applies them.
"""
