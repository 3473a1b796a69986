"""A simulated broker with an authorizer, asked through its dispatcher, without sockets."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.security.access import Principal
from sprawl.base.wire.dispatch import ConnectionState, Dispatcher, Handler, response_of
from sprawl.node.node import BrokerNode
from sprawl.node.services import Services
from sprawl.server.features import INSTALLED_FEATURES
from sprawl_protocol.api import ApiKey
from sprawl_protocol.asking import frame_request
from sprawl_protocol.errors import ApiError
from sprawl_protocol.message import Request, Response, Struct
from tools.simulated_runtime import SimulatedNode, Simulation

CONFIG = {
    "listeners": "PLAINTEXT://broker:9092",
    "log.dirs": "/data",
    "sprawl.insecure": "true",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:root",
}
ROOT = "root"


class GuardedBroker:
    def __init__(self, world: Simulation, machine: SimulatedNode) -> None:
        self.world = world
        self._machine = machine
        self._connections = itertools.count(1)
        self.services: Services
        self.dispatcher: Dispatcher

    async def start(self, given: Mapping[str, str]) -> None:
        node = BrokerNode(BrokerConfig.of({**CONFIG, **given}), self._machine.runtime, INSTALLED_FEATURES)

        def built(services: Services, routes: dict[ApiKey, Handler], _: object) -> None:
            self.services, self.dispatcher = services, Dispatcher(routes)

        node.on_built(built)
        await node.start()

    def do(self, request: Request, version: int | None = None) -> None:
        """Asks as a super user, again while a coordinator is still loading."""
        for _ in range(100):
            answer = self.ask(ROOT, request, version)
            if codes(answer) <= {0}:
                return
            self.let_run(0.05)
        raise AssertionError(f"refused: {codes(answer)}")

    def let_run(self, seconds: float) -> None:
        """Virtual ones."""
        self.world.run(asyncio.sleep(seconds), on=self._machine)

    def events(self) -> list[dict[str, Any]]:
        """Returns the events in the topic, once all are written."""

        async def written() -> list[dict[str, Any]]:
            while self.services.metadata.events.due:
                await asyncio.sleep(0.1)
            return await self.services.metadata.events.past(1000)

        return self.world.run(written(), on=self._machine, limit=60)

    def connection(self, user: str, host: str = "10.0.0.1") -> ConnectionState:
        return ConnectionState(host, Principal("User", user), "PLAINTEXT", next(self._connections))

    def ask(self, who: str | ConnectionState, request: Request, version: int | None = None) -> Any:
        """The response, after the request and it were bytes. Raises `Hangup`."""
        connection = self.connection(who) if isinstance(who, str) else who
        return self.world.run(self._ask(connection, request, version), on=self._machine)

    async def _ask(self, connection: ConnectionState, request: Request, version: int | None) -> Response:
        number = request.MAX_VERSION if version is None else version
        frame = b"".join(frame_request(1, "test", request, number))[4:]
        pending = self.dispatcher.dispatch(memoryview(frame), connection)
        try:
            outcome = pending.encode(await response_of(pending.outcome))
        except ApiError as refusal:
            outcome = pending.encode(pending.refusal(refusal))
        assert outcome, "an answer was expected"
        kind = type(request).RESPONSE
        return kind.parse(memoryview(b"".join(outcome))[9 if kind.header_version(number) else 8 :], number)


@contextmanager
def guarded_broker(**given: str) -> Iterator[GuardedBroker]:
    """`given`: settings, with underscores for dots."""
    with Simulation(1) as world:
        machine = world.node("broker")
        broker = GuardedBroker(world, machine)
        world.run(broker.start({key.replace("_", "."): value for key, value in given.items()}), on=machine)
        yield broker


def filled(kind: type[Any], fields: Mapping[str, Any]) -> Any:
    """A message or a part of one, from dictionaries and lists."""
    types = {each.name: each.type for each in kind.FIELDS}
    assert fields.keys() <= types.keys(), f"{kind.__name__} has {', '.join(types)}"

    def value_of(name: str, value: Any) -> Any:
        if isinstance(value, dict) and types[name].struct is not None:
            return filled(types[name].struct, value)
        if not isinstance(value, list):
            return value
        element = types[name].element
        struct = None if element is None else element.struct
        return [filled(struct, each) if isinstance(each, dict) and struct is not None else each for each in value]

    return kind(**{name: value_of(name, value) for name, value in fields.items()})


def codes(answer: Any) -> set[int]:
    """All error codes in a response."""
    found: set[int] = set()
    for each in answer.FIELDS:
        value = getattr(answer, each.name)
        if each.name.endswith("error_code"):
            found.add(value)
        elif isinstance(value, list):
            found.update(code for item in value if isinstance(item, Struct) for code in codes(item))
    return found
