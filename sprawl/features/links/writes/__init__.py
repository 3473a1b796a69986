"""Sends records to the source of a link that has `writes=forward`.

Before a promotion, producers' batches are passed on (`forwarder.py`). After it, committed batches are written back
(`back_writer.py`). `forward_queue.py` and `way_back.py` decide; read them first.
"""
