"""Finds the broker that serves a request, and the addresses that clients are given. Start with `router.py`."""
