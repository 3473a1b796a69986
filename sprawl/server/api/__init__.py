"""The HTTP API: administration, producing and consuming as JSON over HTTP.

Each operation is declared once (`operations/http/declarations.py`), and routing, validation and the OpenAPI document
are derived from the declarations. The broker's Kafka handlers do the work under the caller's principal, so ACLs, limits
and results are the same as for Kafka clients. The package holds no state.
"""
