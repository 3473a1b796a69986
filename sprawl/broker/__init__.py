"""The Kafka broker: its APIs, partitions, replication and coordinators.

A request enters through `handlers`, is routed by `routing`, and reaches a leader in `partitions`; requests that must
wait are held in `pending`. `groups`, `transactions` and `share` build on `coordinators`. To follow a record, start with
`handlers/produce.py`.
"""
