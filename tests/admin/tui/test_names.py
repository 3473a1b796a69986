"""The prompt `:` understands every command, and every screen names a command that exists."""

from __future__ import annotations

import shlex
from functools import partial

import pytest

from sprawl.admin.tui.names import NAMES, completed, offered, view_of
from sprawl.admin.tui.views.groups import GroupOffsetsView, RebalancesView
from sprawl.admin.tui.views.topics import ConfigsView
from tests.admin.command_tree import COMMANDS

KNOWN = {"screen": offered(lambda _: False), "topic": ["orders", "order-lines"], "group": ["billing"]}


def test_names_are_completed_and_so_are_topics() -> None:
    assert completed("t", KNOWN) == ["topics", "tiers"]
    assert completed("messages or", KNOWN) == ["messages orders", "messages order-lines"]
    assert completed("group b", KNOWN) == ["group billing"]
    assert completed("ring x", KNOWN) == []


def test_a_screen_is_hidden_where_the_cluster_has_nothing_for_it() -> None:
    assert "balancer" not in offered(lambda _: False)
    assert "balancer" in offered(lambda route: route == "/v1/balancer")


def test_wrong_names_are_answered_with_right_ones() -> None:
    with pytest.raises(ValueError, match=r"Unknown screen 'topic5'. Choose one of: pulse"):
        view_of("topic5")
    with pytest.raises(ValueError, match="Specify the topic"):
        view_of("messages")


def test_aliases_lead_to_one_screen_each() -> None:
    words = [word for name, each in NAMES.items() for word in (name, *each.aliases.split())]
    assert len(words) == len(set(words))


@pytest.mark.parametrize("name", NAMES)
def test_the_command_that_a_screen_names_can_be_said(name: str) -> None:
    about = "User:x topic x" if name == "security" else "x"
    words = shlex.split(view_of(f"{name} {about}").command)
    command = COMMANDS[tuple(words[:2])]
    command.make_context("", words[2:])  # raises where an option or argument is not known


@pytest.mark.parametrize("view", [GroupOffsetsView, RebalancesView, partial(ConfigsView, "group")])
def test_a_name_stays_one_word_in_the_command_of_its_screen(view) -> None:
    name = "it's $(mine); now"
    assert shlex.split(view(name).command)[-1] == name
