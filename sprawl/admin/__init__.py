"""`sprawl-admin`: the command line and terminal UI, which manage a cluster through the Kafka protocol and the HTTP API.

The package `sprawl.operations` implements the work, and is shared with the routes of the HTTP API.
`commands` and `tui` present the results, and `shims` accepts the flags of Kafka's own tools. Start with
`commands/user.py`, a short example.
"""
