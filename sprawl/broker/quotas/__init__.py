"""Quotas on the bytes, request time and mutations of each client per broker (KIP-13, 55, 124, 219, 599, 612).

`client_quotas.py` finds the quota that applies to a client and charges its usage, which `rates.py` measures. The other
modules apply quotas to requests and to new connections. `long_requests.py` is the budget for long-running requests.
"""
