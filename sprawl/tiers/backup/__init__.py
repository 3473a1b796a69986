"""The format of the cluster's backup in its bucket, and the code that reads and checks it.

Start with `backup.py`. `upload/backups.py` writes the backup.
"""
