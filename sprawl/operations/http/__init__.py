"""The framework on which `server` and the optional features declare the routes of the HTTP API.

Start with `declarations.py`. Validation and the OpenAPI document are derived from the declarations. A route reaches the
cluster through `asking.py`, which calls the broker's own Kafka handlers with the caller's principal, so that ACLs,
quotas and results are the same as for Kafka clients.
"""
