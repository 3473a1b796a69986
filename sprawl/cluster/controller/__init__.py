"""The controller, which runs on the quorum's leader and turns requests and events into metadata records.

Start with `controller.py`. Most other modules are pure functions from an image to records. This package opens no
partitions and handles no client connections. Its loggers keep their released names, `sprawl.quorum.*`.
"""
