"""Links: topics of another Kafka cluster are here at the same offsets, and stay current.

The active controller watches the source's topics (`watcher.py`). The leader of each mirror partition fetches its
records (`fetcher.py`). `mirror_steps.py` and `changes.py` decide; read them first. `features/links/feature.py`
starts it all.
"""
