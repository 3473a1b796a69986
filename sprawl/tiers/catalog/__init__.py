"""The catalog of uploaded segments, which every broker derives from the topic `__sprawl_tier`.

Start with `segments.py` and `records.py` for the data, then `catalog.py`. `pages.py` keeps old entries out of memory.
"""
