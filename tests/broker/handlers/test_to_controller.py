"""Controller requests get an error response with the reason while no controller is available."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast
from uuid import UUID

import pytest

from sprawl.base.runtime.real.runtime import RealClock
from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers.forwarder import Forwarder
from sprawl.broker.handlers.served_by import ActiveController
from sprawl.broker.routing.isolation import Isolation
from sprawl.cluster.controller.controller_client import ControllerClient
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    AlterConfigsRequest,
    AlterConfigsResource,
    AlterPartitionReassignmentsResponse,
    CreatableTopic,
    CreatableTopicResult,
    CreatePartitionsRequest,
    CreatePartitionsTopic,
    CreateTopicsRequest,
    CreateTopicsResponse,
    DeleteTopicsRequest,
    DeleteTopicState,
    ElectLeadersRequest,
    EnvelopeRequest,
    EnvelopeResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterConfigsResource,
    ReassignablePartitionResponse,
    ReassignableTopicResponse,
    UpdateFeaturesResponse,
)
from tests.broker.handlers.wired import versions_of

WHY = "No controller within 10 s: the metadata quorum has no leader."


class Nobody:
    def __init__(self, problem: Exception) -> None:
        self._problem = problem

    async def ask(self, message: Request, **_: Any) -> Any:
        raise self._problem


def answer(request: Request, version: int, problem: Exception | None = None) -> Any:
    def here(context: RequestContext, request: Any) -> Any:
        raise AssertionError("this broker is not the controller")

    link = cast("ControllerClient", Nobody(problem or ApiError(ErrorCode.REQUEST_TIMED_OUT, WHY)))
    context = RequestContext(version, "client", "127.0.0.1", ANONYMOUS, "PLAINTEXT", 1)
    follower: Any = SimpleNamespace(leading=False)
    nothing: Any = None
    forwarder = Forwarder(1, follower, {}, nothing, link, RealClock(), Isolation(), any_node=False)
    waited: Any = ActiveController().route(here, forwarder)(context, request)
    response: Any = asyncio.run(waited)
    return type(response).parse(response.encode(version), version)


@pytest.mark.parametrize("version", versions_of(CreateTopicsRequest))
def test_create_topics_without_a_controller_times_out_per_topic(version: int) -> None:
    wanted = [CreatableTopic(name=name, num_partitions=1, replication_factor=1) for name in ("a", "b")]
    found = answer(CreateTopicsRequest(topics=wanted), version).topics
    told = [(each.name, each.error_code, each.error_message) for each in found]
    assert told == [(name, ErrorCode.REQUEST_TIMED_OUT, WHY) for name in ("a", "b")]


def test_delete_topics_error_echoes_the_requested_names_and_ids() -> None:
    one = UUID(int=1)
    by_state = DeleteTopicsRequest(topics=[DeleteTopicState(name="a"), DeleteTopicState(name=None, topic_id=one)])
    found = answer(by_state, DeleteTopicsRequest.MAX_VERSION).responses
    assert [(each.name, each.topic_id, each.error_message) for each in found] == [
        ("a", UUID(int=0), WHY),
        (None, one, WHY),
    ]
    by_name = answer(DeleteTopicsRequest(topic_names=["a"]), 5).responses
    assert [(each.name, each.error_code) for each in by_name] == [("a", ErrorCode.REQUEST_TIMED_OUT)]


@pytest.mark.parametrize(
    ("request_", "answers"),
    [
        (CreatePartitionsRequest(topics=[CreatePartitionsTopic(name="a", count=2, assignments=None)]), "results"),
        (AlterConfigsRequest(resources=[AlterConfigsResource(resource_type=2, resource_name="a")]), "responses"),
        (
            IncrementalAlterConfigsRequest(
                resources=[IncrementalAlterConfigsRequestAlterConfigsResource(resource_type=2, resource_name="a")]
            ),
            "responses",
        ),
    ],
    ids=["CreatePartitions", "AlterConfigs", "IncrementalAlterConfigs"],
)
def test_other_controller_requests_time_out_per_item(request_: Request, answers: str) -> None:
    (item,) = getattr(answer(request_, request_.MAX_VERSION), answers)
    assert (item.error_code, item.error_message) == (ErrorCode.REQUEST_TIMED_OUT, WHY)
    assert getattr(item, "name", None) or item.resource_name == "a"


def test_unanswered_controller_request_reports_unknown_outcome() -> None:
    wanted = CreateTopicsRequest(topics=[CreatableTopic(name="a", num_partitions=1, replication_factor=1)])
    (found,) = answer(wanted, CreateTopicsRequest.MAX_VERSION, ClientError("it hung up")).topics
    assert found.error_code == ErrorCode.REQUEST_TIMED_OUT
    assert "may have applied the request" in found.error_message


def test_elect_leaders_without_a_controller_returns_a_top_level_error() -> None:
    refused = answer(ElectLeadersRequest(topic_partitions=None), ElectLeadersRequest.MAX_VERSION)
    assert refused.error_code == ErrorCode.REQUEST_TIMED_OUT


async def _awaited(answer: Any) -> Any:
    return await answer


def _moved(code: int) -> AlterPartitionReassignmentsResponse:
    topic = ReassignableTopicResponse(name="a", partitions=[ReassignablePartitionResponse(error_code=code)])
    return AlterPartitionReassignmentsResponse(responses=[topic])


class NextController:
    """Answers requests that are passed on to the controller."""

    node_id, any_node, is_controller = 1, False, True

    def __init__(self) -> None:
        self.asked: list[Request] = []

    async def ask_controller(self, context: RequestContext, request: Request) -> Response:
        self.asked.append(request)
        return CreateTopicsResponse()


def created(*codes: int) -> CreateTopicsResponse:
    return CreateTopicsResponse(topics=[CreatableTopicResult(name=str(code), error_code=code) for code in codes])


@pytest.mark.parametrize(
    ("answer", "passed_on"),
    [
        (created(ErrorCode.NOT_CONTROLLER, ErrorCode.NOT_CONTROLLER), True),
        (created(ErrorCode.INVALID_REQUEST, ErrorCode.NOT_CONTROLLER), True),
        (created(ErrorCode.NONE, ErrorCode.NOT_CONTROLLER), False),
        (created(ErrorCode.INVALID_REQUEST), False),
        (created(), False),
        (UpdateFeaturesResponse(error_code=ErrorCode.NOT_CONTROLLER), True),
        (_moved(ErrorCode.NOT_CONTROLLER), True),
        (_moved(ErrorCode.NONE), False),
    ],
)
def test_request_rejected_by_a_resigning_controller_is_forwarded_to_its_successor(
    answer: Response, passed_on: bool
) -> None:
    node, request = NextController(), CreateTopicsRequest()
    context = RequestContext(7, "client", "127.0.0.1", ANONYMOUS, "PLAINTEXT", 1)
    handler = ActiveController().route(lambda _, __: answer, cast("Forwarder", node))
    found = asyncio.run(_awaited(handler(context, request)))
    assert (found is not answer, node.asked) == (passed_on, [request] if passed_on else [])
    if passed_on:  # by another node, which then looks for the controller itself
        with pytest.raises(ApiError) as refusal:
            asyncio.run(_awaited(handler(replace(context, is_forwarded=True), request)))
        assert refusal.value.code is ErrorCode.NOT_CONTROLLER


class Starting:
    """A node that was elected before it serves: what it says to the first requests, and its answer to the next."""

    def __init__(self, *says: Exception | EnvelopeResponse) -> None:
        self._says = list(says)
        self.leader_id, self.leading = 2, False

    async def request(self, *_: Any, **__: Any) -> Any:
        now = self._says.pop(0)
        if isinstance(now, Exception):
            raise now
        return now


def test_request_to_a_starting_controller_is_retried() -> None:
    busy = ErrorCode.BROKER_NOT_AVAILABLE
    node = Starting(ApiError(busy, "still starting"), EnvelopeResponse(error_code=int(busy)), EnvelopeResponse())

    async def run() -> EnvelopeResponse:
        link = ControllerClient(cast("Any", node), cast("Any", node), cast("Any", None), RealClock())
        return await link.ask(EnvelopeRequest(), expect=EnvelopeResponse, timeout=5.0)

    assert asyncio.run(run()).error_code == 0
