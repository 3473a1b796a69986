"""Converts record batches to Parquet files, and evolves a table's columns. This code runs in worker processes.

Start with `converter.py`. `conversion.py` in the parent package defines the messages that it exchanges with a writer.
"""
