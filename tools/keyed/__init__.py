"""Traffic as applications send it: clients without settings, records with a key and a header, many partitions.

- `load`: describes a load, and runs it in a process with Java's clients or with librdkafka. Read it first.
- `KeyedTraffic.java` makes the traffic. `KeyedLatency.java` times it, and `KeyedLedger.java` looks for lost records.
- `librdkafka`: the same as `KeyedLatency.java` with librdkafka.
- `kills`: kills a node under the load, again and again.
- `overload`: offers more than a cluster takes, and times everything else.

`tools.bench.keyed` compares Sprawl and Apache Kafka under these loads.
"""
