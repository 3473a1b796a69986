"""Background maintenance of a bucket: deletes expired trash, orphaned objects and deleted topics, and scrubs segments.

Start with `trash_keeper.py`.
"""
