"""The lag of a link, as operators see it. It is unknown while a node does not answer."""

from __future__ import annotations

from typing import Any

import msgspec

from sprawl.base.contract.link_calls import DESCRIBE_LINK, PROGRESS
from sprawl.base.contract.link_findings import (
    FindingKind,
    LinkAspect,
    LinkFinding,
    LinkVerification,
    MoveStep,
    RecordRange,
    outcomes_of,
    unchecked,
)
from sprawl.base.contract.links import TopicOutcome
from sprawl.features.links.operations import (
    obstacles_of,
    verification_report,
    with_findings,
    with_losses,
    with_progress,
)
from sprawl.features.links.verify.groups import refusal_finding
from sprawl_protocol.errors import ErrorCode

LINK: dict[str, Any] = {
    "name": "old",
    "settings": {"bootstrap.servers": "kafka:9092"},
    "topics": {"orders": "", "gone": "deleted at the source"},
    "left_out": {"x": "exists here"},
    "source_id": "a",
    "looked_at": 1,
    "problem": "",
    "stale": {},
    "refusals": {},
    "promoted": [],
}


def described(link: dict[str, Any], nodes: list[dict[str, Any]], *others: Any) -> dict[str, Any]:
    progress = [PROGRESS.parse_answer(node) for node in nodes]
    return msgspec.to_builtins(with_progress(DESCRIBE_LINK.parse_answer(link), progress, *others))


def partition(end: int, source_end: int | None, **given: Any) -> dict[str, Any]:
    told = {"topic": "orders", "partition": 0, "end": end, "source_end": source_end, "problem": ""}
    return {**told, "seconds": 0, "direct": 0, **given}


def lag(*partitions: dict[str, Any], silent: tuple[int, ...] = ()) -> int | None:
    told = [{"partitions": [each], "written_back": [], "groups": []} for each in partitions]
    found = {each["topic"]: each["lag"] for each in described(LINK, told, silent)["topics"]}
    assert found["gone"] is None
    return found["orders"]


def test_the_lag_of_a_topic_is_that_of_all_partitions() -> None:
    assert lag(partition(5, 9), partition(3, 3)) == 4


def test_an_unknown_lag_is_not_zero() -> None:
    assert lag() is None
    assert lag(partition(5, 9), partition(3, None)) is None
    assert lag(partition(5, 5), silent=(2,)) is None
    assert lag(partition(5, 5, problem="the source does not respond")) is None


def test_the_next_step_leads_through_a_move() -> None:
    def step(*parts: dict[str, Any], at_source: bool = False, **link: Any) -> str:
        groups = [{"group": "billing", "at_source": at_source, "here": False}]
        told = [{"partitions": parts, "written_back": [], "groups": groups}]
        found = described({**LINK, "settings": {"writes": "forward"}, **link}, told, (), [])["next_step"]
        return str(found["command"] or found["text"])

    assert step(partition(5, 5), settings={}) == "sprawl-admin link alter old --set writes=forward"
    assert step(partition(5, 5, direct=None)).startswith("Wait")
    assert step(partition(5, 5), partition(5, 5, direct=3)).startswith("Move the producers of orders")
    assert step(partition(5, 5)) == "sprawl-admin link promote old --topics orders"
    assert step(partition(5, 5), stale={"orders": "why"}) == "sprawl-admin link refresh old --topics orders"
    assert "fail over" in step(partition(5, 5), problem="no answer")
    assert step(topics={}, promoted=["orders"], at_source=True).startswith("Move the consumers of billing")
    assert step(topics={}, promoted=["orders"]) == "sprawl-admin link delete old"
    moved = {"promoted": ["orders"], "topics": {"x": "in any words"}}
    assert step(**moved, excluded=["x"]) == "sprawl-admin link delete old" != step(**moved, excluded=[])


NO_RIGHT = LinkFinding.of(FindingKind.GROUP_NOT_COPIED, "group billing", "is not copied", "grant DESCRIBE")
GAP = LinkFinding.of(FindingKind.RECORDS_MISSING, "topic orders", "has a gap", "", ("orders",))


def test_no_step_is_proposed_that_a_finding_stops() -> None:
    def step(findings: list[LinkFinding] | None, **link: Any) -> str:
        parts = [partition(5, 5), partition(5, 5, topic="other")]
        nodes = [{"partitions": parts, "written_back": [], "groups": []}]
        link = {**LINK, "settings": {"writes": "forward"}, "topics": {"orders": "", "other": ""}, **link}
        return str(described(link, nodes, (), findings)["next_step"]["command"]).removeprefix("sprawl-admin link ")

    assert step([]) == "promote old --all"
    assert step(None) == step([NO_RIGHT]) == step([GAP], settings={}) == "verify old"
    assert step([GAP]) == "promote old --topics other"
    assert step([NO_RIGHT], topics={}, promoted=["orders"]) == "verify old"


def test_consumers_may_move_at_any_time_only_if_everything_is_known_to_be_equal() -> None:
    def text(findings: list[LinkFinding], all_compared_ms: int | None) -> str:
        nodes = [{"partitions": [partition(5, 5)], "written_back": [], "groups": []}]
        return str(described(LINK, nodes, (), findings, all_compared_ms)["next_step"]["text"])

    assert text([], 1).startswith("Move consumers at any time.")
    assert "The records have not been compared yet" in text([], None)
    for kind in FindingKind:
        finding = LinkFinding.of(kind, "topic other", "has something", topics=("other",))
        assert text([finding], 1).startswith("Move consumers") is not finding.weight.matters


def test_an_aspect_is_equal_only_if_it_was_compared() -> None:
    def outcomes(verification: LinkVerification) -> dict[str, str]:
        report = verification_report(verification)
        if not verification.unread:
            assert outcomes_of(report.findings, LinkAspect) == report.outcomes, "as the command derives them"
        return {
            aspect: outcome for aspect, outcome in msgspec.to_builtins(report.outcomes).items() if outcome != "equal"
        }

    assert outcomes(LinkVerification([LinkFinding.of(FindingKind.NOTE, "quotas", "are not copied")])) == {}
    assert outcomes(LinkVerification([], [RecordRange("orders", 0, 0, 5)])) == {"records": "unknown"}
    late = [unchecked(aspect, "something", "no answer") for aspect in (LinkAspect.RECORDS, LinkAspect.SETTINGS)]
    assert outcomes(LinkVerification([GAP, *late])) == {"records": "different", "settings": "unknown"}
    silent = LinkFinding.of(FindingKind.SOURCE_UNREACHABLE, "link old", "no answer")
    assert outcomes(LinkVerification([silent])) == dict.fromkeys(LinkAspect, "unknown")
    assert obstacles_of(LinkVerification(late, mirrors=["orders"]), MoveStep.PROMOTE) == late


def test_a_step_is_refused_only_for_the_topics_that_it_changes() -> None:
    verification = LinkVerification([GAP], mirrors=["orders", "other"])
    assert obstacles_of(verification, MoveStep.PROMOTE) == [GAP]
    assert not obstacles_of(verification, MoveStep.PROMOTE, ["other"])
    assert not obstacles_of(LinkVerification([GAP], promoted=["orders"]), MoveStep.PROMOTE), "it is repeated"
    assert obstacles_of(LinkVerification([NO_RIGHT], promoted=["orders"]), MoveStep.DELETE) == [NO_RIGHT]
    assert not obstacles_of(LinkVerification([NO_RIGHT], mirrors=["orders"]), MoveStep.DELETE), "no move has begun"


def test_only_a_group_that_is_known_to_read_a_topic_stops_its_promotion() -> None:
    reader = LinkFinding.of(
        FindingKind.GROUP_NOT_COPIED, "group shipping", "has no committed offset here", "", ("orders",)
    )
    verification = LinkVerification([refusal_finding("foreign", ErrorCode.GROUP_AUTHORIZATION_FAILED), reader])
    verification.mirrors = ["orders", "other"]
    assert obstacles_of(verification, MoveStep.PROMOTE, ["orders"]) == [reader]
    assert not obstacles_of(verification, MoveStep.PROMOTE, ["other"])
    (row,) = with_findings([TopicOutcome("other", "", "")], verification, [])
    assert row.note.startswith("group foreign: its offsets are not copied")


def test_a_forced_step_still_shows_the_findings() -> None:
    rows = [TopicOutcome("other", "", "no way back")]
    (row,) = with_findings(rows, LinkVerification([GAP, NO_RIGHT]), [])
    assert (row.note, row.elsewhere) == (f"no way back; {NO_RIGHT}", str(GAP))
    assert with_findings(rows, LinkVerification([NO_RIGHT]), [NO_RIGHT])[0].problem == str(NO_RIGHT)


def test_the_plan_of_a_failover_tells_the_loss_as_far_as_it_is_known() -> None:
    def note(*parts: dict[str, Any]) -> str:
        return with_losses([TopicOutcome("orders", "")], [PROGRESS.parse_answer({"partitions": parts})])[0].note

    assert "unknown" in note()
    assert "`link promote` would lose none" in note(partition(5, 9))
    assert note(partition(5, 9, problem="no answer", seconds=70)).startswith("loses 4 records, plus all records")


def test_groups_are_told_with_the_side_on_which_they_read() -> None:
    groups = [
        {"group": name, "at_source": at_source, "here": here}
        for name, at_source, here in (("a", True, False), ("b", False, True), ("c", True, True), ("d", False, False))
    ]
    found = described(LINK, [{"partitions": [], "written_back": [], "groups": groups}])["groups"]
    assert [(each["group"], each["reads"]) for each in found] == [
        ("a", "source"),
        ("b", "here"),
        ("c", "both"),
        ("d", "none"),
    ]


def written(at: int, *, source_end: int = 7, **given: Any) -> dict[str, Any]:
    told = {"topic": "moved", "partition": at, "end": 9, "source_end": source_end, "problem": "", "stopped": ""}
    return {**told, "left_behind": None, **given}


def test_a_topic_that_was_left_behind_has_the_command_that_copies_its_records() -> None:
    def told(*parts: dict[str, Any]) -> list[dict[str, Any]]:
        return described(LINK, [{"partitions": [], "written_back": [each], "groups": []} for each in parts])[
            "written_back"
        ]

    assert told(written(1), written(0)) == [{"topic": "moved", "lag": 4, "problem": "", "next_steps": []}]
    (found,) = told(written(0), written(1, stopped="another wrote", left_behind={"first": 7, "count": 2}))
    assert found["lag"] is None
    assert found["problem"] == "partition 1: another wrote"
    assert found["next_steps"] == [
        "sprawl-admin topic consume moved -b kafka:9092 --partition 1 --from 7 --count 2 --raw --format json | "
        "sprawl-admin topic produce moved --format json"
    ]
