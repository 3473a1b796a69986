"""Each action shows the same plan in the TUI, in the console's route, and in the dry run of its command."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

import pytest
from click.testing import CliRunner
from confluent_kafka import Consumer
from msgspec import convert

from sprawl.admin import cli
from sprawl.admin.tui import views
from sprawl.admin.tui.listing import Row
from sprawl.admin.tui.names import view_of
from sprawl.admin.tui.view import ClusterAccess, Plan
from sprawl.base.contract.balancer import BALANCER_STATE, MOVES, BalancerState, MoveRow
from sprawl.base.contract.cures import Cure, CureKind
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.plans import ActionPlan, PlannedAction
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.operations.cluster import features
from sprawl.operations.plans import cluster as cluster_plans
from sprawl.testing import Cluster
from tests.admin.tui.balancer_status import MOVED, SEEN
from tests.admin.tui.pilot import cluster_access
from tools.harness.waiting import until

pytestmark = pytest.mark.long


class ActionCase(NamedTuple):
    screen: str
    row: str | Row
    key: str
    answer: Any = ""
    console: tuple[str, Any] | None = None
    """The console's request, if it offers the action."""


def planned(action: str, name: str = "", **fields: object) -> tuple[str, Any]:
    return "/v1/plans", {"action": action, "name": name, **fields}


NO_ROW = Row("", ())
ALERT = Row("", (), source=SimpleNamespace(kind="SprawlDiskFull", subject="node"))
NEW_TOPIC = {"name": "new", "partitions": "2", "replicas": "1", "settings": ""}
CASES = [
    ActionCase("topics", NO_ROW, "N", NEW_TOPIC, planned("create-topic", "new", partitions=2, replicas=1)),
    ActionCase("topics", "orders", "A", "5", planned("add-partitions", "orders", partitions=5)),
    ActionCase("topics", "orders", "R", "1", planned("set-replicas", "orders", replicas=1)),
    ActionCase("topics", "orders", "X", "orders", planned("delete-topic", "orders")),
    *(
        ActionCase(
            f"configs {kind} {name}",
            NO_ROW,
            "S",
            {"name": key, "value": "50000"},
            planned(f"configure-{kind}", name, settings={key: "50000"}),
        )
        for kind, name, key in [
            ("topic", "orders", "retention.bytes"),
            ("broker", "1", "max.connections"),
            ("group", "billing", "consumer.session.timeout.ms"),
        ]
    ),
    ActionCase(
        "configs orders", "retention.ms", "U", "", planned("configure-topic", "orders", settings={"retention.ms": None})
    ),
    ActionCase("partitions orders", "orders-0", "M", "1"),
    ActionCase("partitions orders", "orders-0", "E"),
    ActionCase("groups", "billing", "S", "latest", ("/v1/groups/billing/seek-plan", {"to": "latest"})),
    ActionCase("group billing", "orders-0", "O", "+1"),
    ActionCase("groups", "billing", "P", "30m upgrade", planned("pause-group", "billing")),
    ActionCase("groups", "paused", "R", "", planned("resume-group", "paused")),
    ActionCase("groups", "billing", "X", "", planned("delete-group", "billing")),
    ActionCase(
        "letters dlq", NO_ROW, "R", "all", ("/v1/topics/dlq/redrive-plan", {"letters": [{"partition": 0, "offset": 0}]})
    ),
    ActionCase("brokers", "4", "D"),
    ActionCase("brokers", "4", "R"),
    ActionCase("brokers", "4", "X", "", planned("unregister-broker", "4")),
    ActionCase("features", NO_ROW, "U", "", planned("upgrade-features")),
    ActionCase("alerts", ALERT, "S", "5", planned("silence-alert", "SprawlDiskFull", minutes=5)),
    ActionCase("balancer", NO_ROW, "A", "", ("/v1/balancer/order-plan?order=approve", None)),
    ActionCase("balancer", NO_ROW, "U", "", ("/v1/balancer/order-plan?order=undo", None)),
    ActionCase("balancer", NO_ROW, "P", "", ("/v1/balancer/order-plan?order=pause", None)),
]


def admin(cluster: Cluster, command: str) -> list[str]:
    """Runs a command, declines its confirmation if it asks for one, and returns its lines."""
    result = CliRunner().invoke(cli.app, [*shlex.split(command), "-b", cluster.node(1).address], input="n\n")
    assert result.exit_code == 0 or "Aborted" in result.output, result.output
    return [line.strip() for line in result.output.splitlines()]


async def dry_run(cluster: Cluster, plan: Plan) -> list[str]:
    command = plan.command.removesuffix(" --yes") if plan.command.endswith("--yes") else f"{plan.command} --dry-run"
    return await asyncio.to_thread(admin, cluster, command)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(4, in_memory=True, console=True, auto_leader_rebalance_enable=False) as running:
        running.node(4).stop()
        running.create_topic("orders", 1, 2, {"retention.ms": -1})
        running.produce("orders", "a", "b", "c")
        origin = {"topic": "orders", "partition": "0", "offset": "1"}
        running.produce("dlq", "b", headers={f"__connect.errors.{name}": value for name, value in origin.items()})
        for group in ("billing", "paused"):
            settings = {
                "bootstrap.servers": running.node(1).address,
                "group.id": group,
                "auto.offset.reset": "earliest",
            }
            with closing(Consumer(settings)) as consumer:  # only a group that has had members can be paused
                consumer.subscribe(["orders"])
                assert consumer.poll(60) is not None
            admin(running, f"group seek {group} --topic orders --to-earliest --yes")
        admin(running, "group pause paused")
        yield running


@pytest.fixture
def pending_work(monkeypatch: pytest.MonkeyPatch) -> None:
    """Stages what a new, idle cluster lacks: balancer moves, a displaced leader, and a feature level to raise."""
    ask_controller = NodeCalls.ask_controller
    placed_at = cluster_plans.placed_at
    list_features = features.list_features

    async def with_moves(self, call, *arguments, **options):
        if call is BALANCER_STATE:
            return convert(SEEN, BalancerState)
        return (
            convert([MOVED], list[MoveRow])
            if call is MOVES
            else await ask_controller(self, call, *arguments, **options)
        )

    async def displaced(*arguments):
        placed = await placed_at(*arguments)
        return SimpleNamespace(
            name=placed.name, replicas=placed.replicas, in_sync=placed.replicas, leader=placed.replicas[1]
        )

    async def outdated(session):
        return [with_fields(feature, level=feature.level - 1) for feature in await list_features(session)]

    monkeypatch.setattr(NodeCalls, "ask_controller", with_moves)
    monkeypatch.setattr(cluster_plans, "placed_at", displaced)
    monkeypatch.setattr(features, "list_features", outdated)


async def tui_plan(access: ClusterAccess, case: ActionCase) -> Plan:
    view = view_of(case.screen)
    rows = {row.key: row for row in (await view.fetch(access)).rows}
    action = next(action for action in view.changes() if action.key == case.key)
    return await action.plan(access, case.row if isinstance(case.row, Row) else rows[case.row], case.answer)


async def console_lines(access: ClusterAccess, path: str, body: object) -> list[str]:
    plan = await access.session.http("GET" if body is None else "POST", path, body, answer=ActionPlan)
    return [*plan.summary, *plan.details]


@pytest.mark.usefixtures("pending_work")
@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case.screen} {case.key}")
async def test_an_action_has_one_plan(cluster: Cluster, case: ActionCase) -> None:
    async with cluster_access(cluster.node(1).address) as access:
        plan = await tui_plan(access, case)
        printed = await dry_run(cluster, plan)

        summary = plan.content.summary
        assert summary
        assert [line for line in printed if line in summary or line.startswith("warning:")] == summary
        if case.console is not None:
            assert await console_lines(access, *case.console) == plan.lines
        assert (await tui_plan(access, case)).lines == plan.lines, "the dry runs have changed nothing"


async def test_the_fix_of_a_diagnosis_has_one_plan(cluster: Cluster) -> None:
    async with cluster_access(cluster.node(1).address) as access:
        plan = await view_of("group billing")._cure([Cure(CureKind.KEEP, "orders")], access, NO_ROW, "")
    printed = await asyncio.to_thread(admin, cluster, plan.command.replace("--yes", "-o table"))
    assert printed[: len(plan.lines)] == plan.lines


async def test_every_action_of_the_console_is_compared(cluster: Cluster) -> None:
    compared = {case.console[1]["action"] for case in CASES if case.console and case.console[0] == "/v1/plans"}
    assert set(PlannedAction) - compared == {PlannedAction.DELETE_USER}  # the TUI does not offer it
    async with cluster_access(cluster.node(1).address) as access:
        (line,) = await console_lines(access, *planned("delete-user", "ada"))
    assert line in await asyncio.to_thread(admin, cluster, "user delete ada")


def shared_plan(cluster: Cluster, command: str, path: str, body: object = None) -> ActionPlan:
    """Returns the console's plan for an action that the TUI does not offer, after comparing it with the command's."""

    async def request() -> ActionPlan:
        async with cluster_access(cluster.node(1).address) as access:
            return await access.session.http("GET" if body is None else "POST", path, body, answer=ActionPlan)

    def sample() -> tuple[ActionPlan, list[str]] | None:
        before = asyncio.run(request())
        printed = admin(cluster, command)
        return (before, printed) if asyncio.run(request()) == before else None

    plan, printed = until("background checks leave the plan unchanged while the command runs", sample)
    assert plan.effects
    assert [line for line in printed if line in plan.summary or line.startswith("warning:")] == plan.summary
    return plan


@pytest.fixture(scope="module")
def broker() -> Iterator[Cluster]:
    settings = {"authorizer.class.name": "StandardAuthorizer", "super.users": "User:ANONYMOUS"}
    with Cluster(1, settings, in_memory=True, console=True, sprawl_deleted_topic_retention_ms=3_600_000) as running:
        yield running


def test_deleting_an_acl_has_one_plan(broker: Cluster) -> None:
    admin(broker, "acl create User:ada read,write --topic orders")
    acl = {"resource_type": "topic", "resource": "orders", "pattern": "literal", "host": "*"}
    acl |= {"principal": "User:ada", "operation": "read", "permission": "allow"}
    plan = shared_plan(broker, "acl delete --principal User:ada --operation read", "/v1/acls/deletion-plan", acl)
    (line,) = plan.details
    assert all(value in line for value in acl.values())


def test_changing_a_quota_has_one_plan(broker: Cluster) -> None:
    command = "quota alter --user ada --set producer_byte_rate=1234567 --unset consumer_byte_rate --dry-run"
    quota = {"entity": {"user": "ada"}, "limits": {"producer_byte_rate": 1234567, "consumer_byte_rate": None}}
    assert "1,234,567" in shared_plan(broker, command, "/v1/quotas/plan", quota).effects[-1]
    assert admin(broker, "quota list -o json") == ["[]"]


def test_undeleting_a_topic_has_one_plan(broker: Cluster) -> None:
    broker.produce("lost", "a")
    admin(broker, "topic delete lost --yes")
    broker.create_topic("taken")
    command = "topic undelete lost --as taken --replace"
    options = {"name": "taken", "replace": True, "plan": False}
    assert shared_plan(broker, command, "/v1/deleted-topics/lost/undelete-plan", options).warnings


def test_delivering_now_has_one_plan(broker: Cluster) -> None:
    broker.create_topic("mails")
    broker.create_topic("later", 1, 1, {"sprawl.deliver.to": "mails", "sprawl.deliver.after.ms": 86_400_000})
    broker.produce("later", "a", "b")
    until("both records are counted", lambda: admin(broker, "topic due later")[-1].endswith(": 2"))
    assert "2 records" in shared_plan(broker, "topic due later --now", "/v1/topics/later/delivery-plan").effects[0]


def test_each_action_on_a_link_has_one_plan() -> None:
    def topics_plan(action: str) -> ActionPlan:
        body = {"action": action, "topics": ["moving"]}
        return shared_plan(broker, f"link {action} old --topics moving", "/v1/links/old/topics-plan", body)

    def succeeds(command: str) -> bool:
        return CliRunner().invoke(cli.app, [*command.split(), "-b", broker.bootstrap_servers]).exit_code == 0

    with Cluster(1, in_memory=True) as source, Cluster(1, in_memory=True, console=True) as broker:
        source.create_topic("moving")
        create = f"link create old --from {source.bootstrap_servers} --topics moving"
        settings = {"bootstrap.servers": source.bootstrap_servers, "topics.include": "moving"}
        assert len(shared_plan(broker, create, "/v1/links/old/creation-plan", {"settings": settings}).details) == 1

        admin(broker, f"{create} --yes")
        until("the mirror exists", lambda: succeeds("topic describe moving"))
        until("writes are forwarded", lambda: succeeds("link alter old --set writes=forward"))
        admin(broker, "link pause old")
        assert topics_plan("promote").blocked
        assert not topics_plan("failover").blocked
        topics_plan("refresh")
        shared_plan(broker, "link delete old", "/v1/links/old/deletion-plan")

        admin(broker, "link resume old")
        until("the mirror is promoted", lambda: succeeds("link promote old --all --quiet 0 --yes"))
        admin(broker, "link pause old")
        topics_plan("return")


def test_views_word_no_plan_except_to_repeat_the_entered_record_or_acl() -> None:
    counts = {path.stem: path.read_text().count("ActionPlan(") for path in Path(views.__file__).parent.glob("*.py")}
    assert {name: count for name, count in counts.items() if count} == {"produce": 1, "message": 1, "listed": 1}


async def test_no_undo_is_promised_without_retention_or_to_an_owner_who_cannot_check_it() -> None:
    settings = {
        "sprawl.deleted.topic.retention.ms": 0,
        "authorizer.class.name": "StandardAuthorizer",
        "allow.everyone.if.no.acl.found": True,
    }
    deletion = ActionCase("topics", "scratch", "X", "scratch")
    async with Cluster(1, settings, in_memory=True) as cluster, cluster_access(cluster.bootstrap_servers) as access:
        cluster.create_topic("scratch")
        assert "is permanent" in (await tui_plan(access, deletion)).lines[1]

        await asyncio.to_thread(admin, cluster, "acl create User:operator all --cluster")
        plan = await tui_plan(access, deletion)
        assert "may be permanent" in plan.lines[1]
        assert set(plan.lines) <= set(await dry_run(cluster, plan))
        await plan.do(access)


@pytest.mark.parametrize("command", ["topic create unborn", "balancer pause", "group pause billing"])
def test_dry_run_says_that_nothing_was_changed(cluster: Cluster, command: str) -> None:
    assert admin(cluster, f"{command} --dry-run")[-1] == "nothing was changed; remove --dry-run to proceed"
