"""Measures the capacity of clusters with more cores than this host, in slow motion: `python -m tools.bench.capacity`.

- `__main__`: the rounds. Read it first.
- `layouts`: starts the clusters.
- `quotas`: gives a process a part of a core.
- `table`: prints the results.

It needs root.
"""
