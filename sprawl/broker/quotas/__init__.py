"""Quotas: limits on the bytes, time and changes that each client may use on one node (KIP-13, 55, 124, 219, 599, 612).

`client_quotas.py` finds the quota that applies to a client and charges its use, which `rates.py` measures. The other
modules apply quotas to requests and to new connections. `long_requests.py` is the budget of long-running requests.
"""
