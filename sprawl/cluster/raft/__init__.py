"""The metadata quorum: elects a leader, and replicates the metadata log by the pull-based Raft of KIP-595.

Read `raft.py` first (the state machine), then `metadata_log.py` (storage) and `quorum.py` (the asyncio shell).
The loggers are named `sprawl.quorum.*`, because operators set their levels by these names.
"""
