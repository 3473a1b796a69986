"""Chaos tests: injects faults into real brokers under real clients, and checks the clients' histories.

Read `course.py` first, which runs one test. `docs/inside/tests.md#chaos-tests` explains the options and the output.

- `isolation` creates namespaces, `switch` forwards packets between them, and `links` decides which are dropped.
- `nodes` and `cluster` start, kill, pause and wipe brokers.
- `faults` draws a schedule, and `nemesis` injects it.
- `librdkafka`, `member` and `ChaosClients.java` are the clients, which write journals for `tools.history`.
- `liveness` checks the recovery after each round, and `replicas` compares the disks at the end.
- `lasting` and `power` are separate trials, for lasting network faults and for power cuts.
"""
