"""Answers Kafka's APIs. A module for each family checks access, calls a service, and shapes the answer.

Each family is a class that is given its services and declares its APIs. Read `api.py` first. A handler gets a
`RequestContext` and the parsed request, and returns the response or something that can be awaited for it. Requests
that wait are in `sprawl.broker.pending`.
"""
