"""Measures the broker rather than its clients, on a local disk or an emulated cloud volume.

Run it with `python -m tools.bench.replay`. Real clients saturate their core before either broker does, so this one
replays the requests of idempotent producers and of consumers with fetch sessions. Kafka is measured after JIT warm-up.
All brokers share the emulated volume, which competes with them for CPU time.

- `scenarios`: the loads, and what each one measures. Read it first.
- `client`: producers and consumers that replay encoded requests, and so need little CPU.
- `volume`: a file system on an emulated network volume.
- `__main__`: starts the brokers, alternates between them, and prints the table.
"""
