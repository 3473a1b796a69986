"""Finds the node that serves a request, and the addresses that a client gets. Read `router.py` first."""
