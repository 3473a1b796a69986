"""Registers `sprawl://` and `sprawls://` with kombu, so that a Celery application needs no import.

kombu has entry points only for serializers. It loads them before Celery opens a connection, and this one encodes and
decodes nothing.
"""

from typing import Final

from kombu.transport import TRANSPORT_ALIASES

TRANSPORT_ALIASES.update(dict.fromkeys(("sprawl", "sprawls"), "sprawl_worker.celery_transport:SprawlTransport"))

NO_SERIALIZER: Final = (None, None, "application/x-sprawl-none", "binary")
