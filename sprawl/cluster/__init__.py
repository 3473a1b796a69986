"""The peer-to-peer overlay, and the metadata quorum that commits its proposals.

`gossip` discovers brokers and detects failures, and `dht` proposes the replicas of each partition. The `controller`
turns these proposals and client requests into `metadata` records, which `raft` replicates. `calls` implements Sprawl's
own requests between brokers. Start with `metadata/image.py`, the state that every broker derives from the records.

The controller imports neither `gossip` nor `dht`. It gets suspicions from `node/membership.py`, and placements from
`RingPlacement` in `broker/healing/healing.py`.
"""
