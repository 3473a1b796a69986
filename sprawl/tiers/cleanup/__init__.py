"""Background maintenance of a bucket: deletes expired trash, orphaned objects and deleted topics.

Start with `trash_keeper.py`.
"""
