"""Compares Sprawl with Kafka in the recommended deployment: three replicas, SASL_SSL and ACLs.

Run it with `python -m tools.bench.production`. It needs Linux and Go, and Java for Kafka.

Clients and replication use TLS, and the client authenticates with SASL/PLAIN as a user with ACLs. It is franz-go, which
needs little CPU time, with `acks=all` and idempotence, and without compression. `keyed:N` sends N records/s of 300
bytes from four producers to two consumers, and `bulk:N` sends N MB/s of 1 KB records from one producer to one consumer.
`fleet.py` has the loads with many small clients.

Kafka repeats each load before its rounds until JIT compilation takes less than 3% of its CPU time, or for `--warm`
seconds. Its rows with and without fsync come from one cluster, and differ in the topic's `flush.messages`.
"""
