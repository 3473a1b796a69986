"""Sprawl beside Apache Kafka and beside a bare sink: the same clients, the same machine, the same run, in alternation.

`python -m tools.bench.versus_kafka` starts both brokers (durability `disk` on both: what is in the page cache counts)
and the sink. It warms both brokers, runs each load on one after the other for a few rounds, and changes who goes first.
Reported are medians over the rounds, and ratios.

- `rdkafka`: librdkafka without Python in the way of each record, by ctypes over the library that confluent-kafka ships.
- `loads`: one load per child process, so that the client's memory and threads are fresh each time.
- `work`: what one load is told.
- `small_requests`: heartbeats, offset commits, and polls that find nothing.
- `sink`: no broker, but what the machine itself takes for a produce request.
- `contenders`: the two brokers, started alike; what they used of CPU and memory.
- `keyed`, `keyed_report`: a command of its own for traffic as applications send it (`tools.keyed`), with all defaults.
- `jvm`: tells when a JVM has finished compiling.
- `report`: medians, ratios, targets, as a table or as JSON.
"""
