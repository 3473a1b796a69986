"""Operations on a cluster, each written once for commands, screens, the HTTP API and the console.

An operation is a function. It takes a `ClusterQueries` and plain values, returns plain values, and raises
`ClusterRefusedError`. Docstrings name this error only with a special reason. Read `cluster_queries.py` and
`configs.py` first.
"""
