"""Authentication and authorization: SASL, TLS, ACLs and the cluster secret.

Start with `access.py`, the authorizer interface that all handlers use.
"""
