"""Operations on a cluster, implemented once for the commands, the TUI, the HTTP API and the console.

An operation is a function that takes a `ClusterQueries` and plain values, and returns plain values. Any operation may
raise `ClusterRefusedError`, so docstrings mention it only for a special reason. Start with `cluster_queries.py` and
`configs.py`. `http` is the framework on which routes are declared.
"""
