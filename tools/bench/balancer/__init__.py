"""Measures what the balancer does for clients, on real brokers: `python -m tools.bench.balancer`.

Start with `scenarios.py`, which defines the workloads. `trial.py` runs one of them on a new cluster (`cluster.py`,
`clients.py`), `history.py` gives the forecaster a past, and `table.py` prints the table of results.
"""
