"""The controller: turns requests and events into metadata records, on the quorum's leader.

Read `controller.py` first. Most other modules are pure decisions: an image in, records out. This package opens no
partition and answers no client. The loggers are named `sprawl.quorum.*`, because operators set their levels by these
names.
"""
