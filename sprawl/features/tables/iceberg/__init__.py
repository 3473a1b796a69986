"""The Iceberg table format: metadata, manifests and atomic commits.

Start with `lake_table.py`. `table_metadata.py` decides what a commit contains.
"""
