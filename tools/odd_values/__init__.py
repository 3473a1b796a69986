"""Sends unusual values to every field of every HTTP route and Kafka API of a simulated cluster.

`run.py` has the checks; read it first. `endpoints.py` lists the routes and APIs from their declarations, `examples.py`
makes their requests valid, and `variants.py` changes one field at a time. See docs/inside/tests.md.
"""
