"""Operations on groups and transactions: describe, measure lag, reset offsets, pause and skip.

Start with `groups.py`.
"""
