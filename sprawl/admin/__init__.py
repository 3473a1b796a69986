"""`sprawl-admin`: the command line and terminal UI, which manage a cluster through the Kafka protocol and the HTTP API.

`operations` implements the work, and is shared with the routes of the HTTP API, whose framework is in `http`.
`commands` and `tui` present the results, and `shims` accepts the flags of Kafka's own tools. Start with
`commands/user.py`, a short example.
"""
