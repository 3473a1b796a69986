"""Imports all messages of Kafka 4.4's protocol, and registers the generated codec in a compiled build.

Fields have the names of Kafka's schemas in snake case. If two messages use one name for different parts, the second is
prefixed with its message's name. Identical parts are declared once.
"""

from __future__ import annotations

from sprawl_protocol.api import ApiKey
from sprawl_protocol.field_io import IS_COMPILED
from sprawl_protocol.message import GENERATED_CODECS, Request, Response
from sprawl_protocol.messages.brokers import *
from sprawl_protocol.messages.configs import *
from sprawl_protocol.messages.embedded import *
from sprawl_protocol.messages.fetch import *
from sprawl_protocol.messages.groups import *
from sprawl_protocol.messages.logs import *
from sprawl_protocol.messages.metadata import *
from sprawl_protocol.messages.offsets import *
from sprawl_protocol.messages.parts import *
from sprawl_protocol.messages.produce import *
from sprawl_protocol.messages.quorum import *
from sprawl_protocol.messages.security import *
from sprawl_protocol.messages.share_groups import *
from sprawl_protocol.messages.share_state import *
from sprawl_protocol.messages.streams_groups import *
from sprawl_protocol.messages.telemetry import *
from sprawl_protocol.messages.topics import *
from sprawl_protocol.messages.transactions import *

if IS_COMPILED:
    from sprawl_protocol.rows.codec import FUNCTIONS

    GENERATED_CODECS.update(FUNCTIONS)

REQUESTS: dict[ApiKey, type[Request]] = {
    request_type.API_KEY: request_type
    for request_type in sorted(Request.__subclasses__(), key=lambda request: request.API_KEY)
}
RESPONSES: dict[ApiKey, type[Response]] = {key: request.RESPONSE for key, request in REQUESTS.items()}
