"""The Kafka API handlers. Each module authorizes a family of requests, calls a service, and builds the response.

A family is a class that receives its services and declares its APIs. Start with `api.py`. A handler takes a
`RequestContext` and the parsed request, and returns the response or an awaitable for it. Delayed requests are in
`sprawl.broker.pending`.
"""
