"""The rows of Produce and Fetch: a topic or a partition in a request or a response. Every batch passes four of them.

Read `declared.py` first. `python -m tools.row_codec` generates `classes.py` and `codec.py` from the declarations, as
source for mypyc. A compiled build uses these two modules. The interpreter is faster with the declared structs and
`compiler.py`, so it uses neither. Import rows from `sprawl_protocol.messages`, which has the right classes.
"""
