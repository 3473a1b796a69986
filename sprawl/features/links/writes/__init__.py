"""Sends records to the source of a link that has `writes=forward`.

Before a promotion, producers' batches are forwarded (`forwarder.py`). After it, committed batches are written back
(`back_writer.py`). Start with `forward_queue.py` and `way_back.py`, which make the decisions.
"""
