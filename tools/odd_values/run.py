"""Sends the variants of every request to the controller's broker and to another one, and checks what happens.

- No request hangs, gets a 500 or UNKNOWN_SERVER_ERROR, or makes a broker log an error.
- Both brokers agree on what is invalid. Invalid text in an HTTP request gets a 400 that names the field.
- The valid request succeeds before its variants, so that these reach the handler, and again after them.
- Finally, the whole cluster restarts cleanly, creates a topic, and can list everything that it has stored.
"""

from __future__ import annotations

import asyncio
import logging
import random
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Final

from tools.odd_values.clients import UncheckedClient
from tools.odd_values.cluster import LINK_SOURCE, ClusterUnderTest
from tools.odd_values.endpoints import EndpointReply, HttpEndpoint, ReplyKind, RequestEndpoint, all_endpoints
from tools.odd_values.examples import EXAMPLES, ExampleSetup, RequestExample, SetupError, examples_of
from tools.odd_values.variants import (
    INVALID_UNICODE,
    TOO_LONG,
    TOO_LONG_WHEN_REPLACED,
    FieldVariant,
    SchemaStep,
    Values,
    build_request,
    variants_of,
)
from tools.simulated_runtime import Simulation

log = logging.getLogger(__name__)

_HANG_SECONDS: Final = 90.0
_SETTLE_SECONDS: Final = 15.0
"""Time in which periodic work, such as the check of alerts, meets the odd values that the cluster has stored."""
_SAMPLED_SHARE: Final = 0.1
_VALIDATION_ERRORS: Final = frozenset({"400", "422", "INVALID_REQUEST", "INVALID_CONFIG", "connection closed"})
_UNVALIDATED_FIELDS: Final = ("headers.", "form.", "body.records.", "path.page")
"""Fields in which any bytes are valid, or simply match nothing."""


class _RunEndedError(Exception):
    """Ends a run early, usually because further requests would only time out."""


@dataclass(slots=True)
class OddValuesReport:
    problems: list[str] = field(default_factory=list)
    endpoints: int = 0
    requests: int = 0
    """Number of requests with an odd value."""
    accepted: int = 0


@dataclass(frozen=True, slots=True)
class OddValuesPlan:
    seed: int
    endpoints: str = ".*"
    """A regular expression for whole names, such as `createTopic`, `CreateTopics` or `PUT /mode`."""
    sampled: bool = False
    """True: every field gets the essential values and a seeded share of the others. Each of these goes to one of the
    brokers, except for invalid Unicode, which goes to both."""
    max_problems: int = 50


def run_odd_values(plan: OddValuesPlan) -> OddValuesReport:
    report = OddValuesReport()
    with Simulation(plan.seed, strict=False) as world, _logged_errors() as errors:
        try:
            world.run(_run(ClusterUnderTest(world), report, errors, plan), limit=1e6)
        except _RunEndedError as error:
            report.problems.append(str(error))
        report.problems += (f"{node}: uncaught {error.get('exception')!r}" for node, error in world.errors)
    return report


async def _run(cluster: ClusterUnderTest, report: OddValuesReport, errors: list[str], plan: OddValuesPlan) -> None:
    await cluster.start()
    runtime = cluster.world.driver.runtime
    controller, other = (UncheckedClient(runtime, host) for host in cluster.hosts)
    controller.other_broker, other.other_broker = other, controller
    openapi = await HttpEndpoint("OpenAPI", "GET", "/v1/openapi.json", {}).send(controller, {})
    endpoints = {endpoint.name: endpoint for endpoint in all_endpoints(openapi.body)}
    report.problems += (f"{name}: has an example, but does not exist" for name, _ in EXAMPLES if name not in endpoints)
    setup = ExampleSetup(endpoints, cluster, controller, UncheckedClient(runtime, LINK_SOURCE, logs_in=False))
    await setup.create_shared_resources()

    tester = _EndpointTester(cluster, (controller, other), setup, report, errors, plan)
    for name, endpoint in endpoints.items():
        if re.fullmatch(plan.endpoints, name):
            log.info("%s, after %d requests and %d problems", name, report.requests, len(report.problems))
            report.endpoints += 1
            for example in examples_of(name):
                await tester.test(endpoint, example)
    await tester.check_cluster(endpoints, "before the restart")
    try:
        await cluster.restart()
    except Exception as error:
        raise _RunEndedError(f"the cluster does not restart: {error!r}") from error
    await tester.check_cluster(endpoints, "after the restart")
    await cluster.stop()


class _EndpointTester:
    def __init__(
        self,
        cluster: ClusterUnderTest,
        clients: Sequence[UncheckedClient],
        setup: ExampleSetup,
        report: OddValuesReport,
        logged_errors: list[str],
        plan: OddValuesPlan,
    ) -> None:
        self._cluster = cluster
        self._clients = clients
        self._setup = setup
        self._report = report
        self._logged_errors = logged_errors
        self._plan = plan
        self._rng = random.Random(plan.seed)
        self._values: dict[UncheckedClient, Values] = {}
        """The valid values of the current example. They are dropped when a request may have used up their resources."""

    async def test(self, endpoint: RequestEndpoint, example: RequestExample) -> None:
        variants = [variant for variant in variants_of(endpoint.schema, self._rng) if self._is_sent(endpoint, variant)]
        self._rng.shuffle(variants)
        self._values.clear()
        try:
            if await self._succeeds(endpoint, example, self._clients[0], "before its variants; see examples.py"):
                for variant in variants:
                    await self._test_variant(endpoint, example, variant)
                await self._succeeds(endpoint, example, self._clients[1], "after its variants")
        except SetupError as error:
            raise _RunEndedError(f"{endpoint.name}: a change that its example needs fails: {error}") from error

    async def check_cluster(self, endpoints: Mapping[str, RequestEndpoint], when: str) -> None:
        """Makes a further change, and reads every list on both brokers."""
        log.info("checking the cluster %s", when)
        await asyncio.sleep(_SETTLE_SECONDS)
        self._check_brokers(when)
        for name, endpoint in endpoints.items():
            is_list = isinstance(endpoint, HttpEndpoint) and endpoint.method == "GET" and "{" not in endpoint.path
            for client in self._clients if is_list or name == "createTopic" else ():
                await self._succeeds(endpoint, examples_of(name)[0], client, when)

    def _is_sent(self, endpoint: RequestEndpoint, variant: FieldVariant) -> bool:
        if str(variant) == "acks = 0" or (endpoint.name, variant.field) == ("AddRaftVoter", "timeout_ms"):
            return False  # these valid requests ask for no response, or for one in 24 days
        return not self._plan.sampled or variant.odd_value.is_essential or self._rng.random() < _SAMPLED_SHARE

    async def _test_variant(self, endpoint: RequestEndpoint, example: RequestExample, variant: FieldVariant) -> None:
        if self._plan.sampled and variant.odd_value is not INVALID_UNICODE:
            await self._send_variant(endpoint, example, variant, self._rng.choice(self._clients))
            return
        replies = [await self._send_variant(endpoint, example, variant, client) for client in self._clients]
        if _disagree(*replies):  # a rejected request may have been carried out in part, so compare from equal states
            replies.clear()
            for client in self._clients:
                self._values.clear()
                replies.append(await self._send_variant(endpoint, example, variant, client))
        if _disagree(*replies):
            self._report.problems.append(
                f"{endpoint.name} with {variant}: the brokers disagree: {' versus '.join(map(str, replies))}"
            )

    async def _send_variant(
        self, endpoint: RequestEndpoint, example: RequestExample, variant: FieldVariant, client: UncheckedClient
    ) -> EndpointReply:
        if client not in self._values:
            self._values[client] = await self._new_values(example, client)
        description = f"{endpoint.name} with {variant} to {client.host}"
        request = build_request(endpoint.schema, self._values[client], variant)
        reply = await self._send(endpoint, client, request, description)
        self._report.requests += 1
        if reply.kind is ReplyKind.ACCEPTED:
            self._report.accepted += 1
            self._values.clear()
        if reply.status != example.status and not _is_allowed(endpoint, variant, reply):
            self._report.problems.append(f"{description}: {reply}")
        elif isinstance(endpoint, HttpEndpoint) and not _names_invalid_text(variant, reply):
            self._report.problems.append(f"{description}: expected a 400 that names the field, but got {reply}")
        return reply

    async def _succeeds(
        self, endpoint: RequestEndpoint, example: RequestExample, client: UncheckedClient, when: str
    ) -> bool:
        description = f"{endpoint.name} with valid values to {client.host} {when}"
        request = build_request(endpoint.schema, await self._new_values(example, client))
        reply = await self._send(endpoint, client, request, description)
        has_succeeded = reply.kind is ReplyKind.ACCEPTED or reply.status == example.status
        if not has_succeeded:
            self._report.problems.append(f"{description}: {reply}")
        return has_succeeded

    async def _new_values(self, example: RequestExample, client: UncheckedClient) -> Values:
        self._setup.client = client
        return await self._setup.values_of(example)

    async def _send(
        self, endpoint: RequestEndpoint, client: UncheckedClient, request: Any, description: str
    ) -> EndpointReply:
        try:
            async with asyncio.timeout(_HANG_SECONDS):
                return await endpoint.send(client, request)
        except TimeoutError:
            raise _RunEndedError(f"{description}: no response within {_HANG_SECONDS:g} s") from None
        except ConnectionError:
            return EndpointReply(ReplyKind.CONNECTION_CLOSED, "connection closed")
        finally:
            self._check_brokers(description)

    def _check_brokers(self, when: str) -> None:
        self._report.problems += (f"{when}: a broker logs {error}" for error in self._logged_errors)
        self._logged_errors.clear()
        if failures := self._cluster.failures():
            raise _RunEndedError(f"{when}: brokers have stopped: {failures}")
        if len(self._report.problems) >= self._plan.max_problems:
            raise _RunEndedError("the run ends early, because it has found enough problems")


def _is_allowed(endpoint: RequestEndpoint, variant: FieldVariant, reply: EndpointReply) -> bool:
    match reply.kind:
        case ReplyKind.ACCEPTED | ReplyKind.REJECTED:
            return True
        case ReplyKind.CONNECTION_CLOSED:  # as in Kafka, a request that cannot be parsed has no response
            is_too_long = variant.odd_value in (TOO_LONG, TOO_LONG_WHEN_REPLACED) or variant.field == "auth_bytes"
            return is_too_long and not isinstance(endpoint, HttpEndpoint)
        case ReplyKind.SERVER_ERROR:  # deliberate, because Java's share consumer fails for good on INVALID_REQUEST
            return (endpoint.name, variant.field) == ("ShareFetch", "group_id") and "share partition" in repr(
                reply.body
            )
        case ReplyKind.TIMED_OUT:
            return variant.field.endswith("timeout_ms")
        case ReplyKind.UNAVAILABLE:  # a client would retry forever
            return False


def _disagree(first: EndpointReply, second: EndpointReply) -> bool:
    """Compares only validation errors. Others depend on the state, such as a name that the first request has taken."""
    return first.status != second.status and not _VALIDATION_ERRORS.isdisjoint((first.status, second.status))


def _names_invalid_text(variant: FieldVariant, reply: EndpointReply) -> bool:
    is_exempt = variant.field.startswith(_UNVALIDATED_FIELDS) or SchemaStep.EMBEDDED_JSON in variant.path
    if variant.odd_value is not INVALID_UNICODE or is_exempt:
        return True
    names = [step for step in variant.path if isinstance(step, str)]
    return reply.status == "400" and ("the path segment" if names[0] == "path" else names[-1]) in str(reply.body)


@contextmanager
def _logged_errors() -> Iterator[list[str]]:
    """Collects the errors and tracebacks that brokers log."""
    errors: list[str] = []

    class ErrorCollector(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            if record.levelno >= logging.ERROR or record.exc_info:
                traceback = f"\n...{self.format(record)[-800:]}" if record.exc_info else ""
                errors.append(f"{record.getMessage():.300}{traceback}")

    collector = ErrorCollector()
    logger = logging.getLogger("sprawl")
    logger.addHandler(collector)
    try:
        yield errors
    finally:
        logger.removeHandler(collector)
