"""Operations on the cluster as a whole: brokers, the quorum, features, load, events and alerts.

Start with `brokers.py`.
"""
