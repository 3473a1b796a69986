"""The HTTP API: administration, producing and consuming as JSON over HTTP.

Each operation is declared once (`declarations.py`). Routing, validation and the OpenAPI document follow from the
declarations. The node's own Kafka handlers do all work, with the principal of the caller. Access control, limits and
answers are therefore the same as for Kafka clients. The package holds no state.
"""
