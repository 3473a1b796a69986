"""Operations on topics and their partitions: create, describe, reassign, trim and delete. Start with `topics.py`."""
