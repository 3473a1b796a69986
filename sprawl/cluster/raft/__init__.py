"""The metadata quorum, which elects a leader and replicates the metadata log with KIP-595's pull-based Raft.

Start with `raft.py` (the state machine), then read `metadata_log.py` (storage) and `quorum.py` (the asyncio shell). The
loggers are named `sprawl.quorum.*`, because operators set their levels by those names.
"""
