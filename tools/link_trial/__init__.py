"""The large trial of links: a real Apache Kafka is followed, moved, returned and moved again, while nodes are killed.

`python -m tools.link_trial`; `docs/inside/links.md` describes it. Read `course.py` first. `sides` has both clusters.
`clients` drives the client programs: `librdkafka.py`, `TrialClients.java`, `franz.go` and `kafkajs.js`. `verdict`
checks their observations with `tools.history`.

`distance.py` is a second trial: thousands of records a second, through `delaying_proxy.py`.
`moves.py` is a third: the `applications.py` that people have change sides.
"""
