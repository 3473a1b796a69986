"""The line behind `:`, as k9s has it: names of screens, completed while they are typed."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from rich.text import Text
from textual.app import ComposeResult
from textual.containers import Vertical
from textual.events import Key
from textual.message import Message
from textual.suggester import Suggester
from textual.widgets import Input, Static

from sprawl.admin.operations.cluster.hotspots import HOTSPOTS_ROUTE
from sprawl.admin.tui.view import View
from sprawl.admin.tui.views.alerts import ALERTS, AlertsView
from sprawl.admin.tui.views.balancer import FORECAST, BalancerView, ForecastView
from sprawl.admin.tui.views.brokers import BrokersView, RingView
from sprawl.admin.tui.views.groups import REBALANCES, GroupOffsetsView, GroupsView, RebalancesView, ShareGroupsView
from sprawl.admin.tui.views.hotspots import HotspotsView
from sprawl.admin.tui.views.letters import LettersView
from sprawl.admin.tui.views.listed import AclsView, FeaturesView, QuotasView, SecurityView, TransactionsView, UsersView
from sprawl.admin.tui.views.loads import LOAD, LoadView
from sprawl.admin.tui.views.messages import MessagesView
from sprawl.admin.tui.views.partitions import SEGMENTS, PartitionsView, SegmentsView, TiersView
from sprawl.admin.tui.views.pulse import DoctorView, EventsView, ProfilesView, PulseView, QuorumView
from sprawl.admin.tui.views.topics import ConfigsView, TopicsView
from sprawl_protocol.api import ApiKey

Known = Mapping[str, Sequence[str]]
"""Names of topics and so on, as far as they were seen."""
_LEAVE: Final = ("q", "quit", "exit")
_SHOWN: Final = 8


class _Completion(Suggester):
    def __init__(self) -> None:
        super().__init__(use_cache=False, case_sensitive=True)
        self.known: Known = {"screen": ()}

    async def get_suggestion(self, value: str) -> str | None:
        return next(iter(completed(value, self.known)), None)


class _Line(Input):
    """Tab completes; it must take its turn behind the letters typed before it, so it is no binding."""

    def __init__(self) -> None:
        self.completion = _Completion()
        super().__init__(suggester=self.completion, compact=True)

    def put(self, text: str) -> None:
        self.value = text
        self.cursor_position = len(text)

    def on_key(self, event: Key) -> None:
        if event.key != "tab":
            return
        event.stop()
        event.prevent_default()
        choices = completed(self.value, self.completion.known)
        if choices and self.value:
            name = choices[0]
            self.put(f"{name} " if len(choices) == 1 and name in NAMES and NAMES[name].noun else name)


class CommandLine(Vertical):
    DEFAULT_CSS = """
    CommandLine { display: none; height: auto; dock: bottom; background: $surface; border-top: solid $accent; }
    CommandLine Input { height: 1; border: none; padding: 0; }
    """

    class Said(Message):
        """Message with the selected screen; None: the line was left."""

        def __init__(self, view: View | None) -> None:
            super().__init__()
            self.view = view

    def __init__(self) -> None:
        super().__init__()
        self._choices = Static()
        self._line = _Line()

    def compose(self) -> ComposeResult:
        yield self._choices
        yield self._line

    def open(self, known: Known) -> None:
        """Opens the line at once, because the next keys belong to it."""
        self._line.completion.known = known
        self._line.put("")
        self._show("")
        self.display = True
        self.screen.set_focus(self._line)

    def close(self) -> None:
        self.display = False
        self.post_message(self.Said(None))

    @property
    def told(self) -> str:
        """Returns the text above the line."""
        return str(self._choices.content)

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        self._show(event.value)

    def on_input_submitted(self, event: Input.Submitted) -> None:
        event.stop()
        text = event.value.strip()
        if text in _LEAVE:
            self.app.exit()
        elif not text:
            self.close()
        else:
            try:
                view = view_of(text)
            except ValueError as problem:
                self._choices.update(Text(str(problem), style="bold red"))
            else:
                self.display = False
                self.post_message(self.Said(view))

    def _show(self, text: str) -> None:
        choices = completed(text, self._line.completion.known)
        lines = [
            Text.assemble((f"{each:<12}", "bold cyan"), NAMES[each].text if each in NAMES else "")
            for each in choices[: None if not text else _SHOWN]
        ]
        self._choices.update(Text("\n").join(lines))


@dataclass(frozen=True, slots=True)
class Name:
    aliases: tuple[str, ...]
    text: str
    view: Callable[[str], View]
    """Given what stands behind the name."""
    noun: str | None = None
    """Type of the name that may follow the command."""
    needed: bool = False
    asks: str | ApiKey | None = None
    """A path of Sprawl's HTTP API, or a request of Kafka's, without which there is nothing to see."""


NAMES: Final[Mapping[str, Name]] = {
    "pulse": Name(("p",), "the cluster at a glance", lambda _: PulseView()),
    "brokers": Name(("b", "broker"), "all brokers", lambda _: BrokersView()),
    "topics": Name(("t", "topic"), "topics", lambda _: TopicsView()),
    "partitions": Name(
        ("part",), "all partitions, or those of a topic", lambda topic: PartitionsView(topic or None), "topic"
    ),
    "segments": Name((), "segments of a partition: `orders 0`", SegmentsView.of, "topic", needed=True, asks=SEGMENTS),
    "groups": Name(("g",), "consumer groups and their lag", lambda _: GroupsView()),
    "group": Name((), "one group, by partition", GroupOffsetsView, "group", needed=True),
    "rebalances": Name((), "last rebalances of a group", RebalancesView, "group", needed=True, asks=REBALANCES),
    "messages": Name(("m",), "records of a topic, as they arrive", MessagesView, "topic", needed=True),
    "letters": Name(("dlq",), "dead letters of a topic, and their way back", LettersView, "topic", needed=True),
    "configs": Name(
        ("c", "config"), "settings of a topic; `broker 1`: of a broker", ConfigsView.of, "topic", needed=True
    ),
    "alerts": Name(("a", "alert"), "alerts of all nodes, and their history", lambda _: AlertsView(), asks=ALERTS),
    "load": Name((), "the load of each node, and its costliest clients", lambda _: LoadView(), asks=LOAD),
    "events": Name(("e",), "actions of the cluster itself", lambda _: EventsView()),
    "ring": Name(("r",), "share of each node", lambda _: RingView()),
    "tiers": Name((), "cloud tier", lambda _: TiersView()),
    "balancer": Name((), "planned and finished moves", lambda _: BalancerView(), asks="/v1/balancer"),
    "hotspots": Name((), "hot partitions and their causes", lambda _: HotspotsView(), asks=HOTSPOTS_ROUTE),
    "forecast": Name((), "expected traffic of partitions", lambda _: ForecastView(), asks=FORECAST),
    "quorum": Name((), "voters of the metadata quorum", lambda _: QuorumView()),
    "features": Name((), "features that need upgraded brokers", lambda _: FeaturesView()),
    "doctor": Name(("d",), "problems of the cluster", lambda _: DoctorView()),
    "transactions": Name(
        ("txn",), "transactions and their state", lambda _: TransactionsView(), asks=ApiKey.LIST_TRANSACTIONS
    ),
    "shares": Name(("share",), "share groups", lambda _: ShareGroupsView(), asks=ApiKey.SHARE_GROUP_DESCRIBE),
    "acls": Name(("acl",), "access control lists", lambda _: AclsView(), asks=ApiKey.DESCRIBE_ACLS),
    "security": Name(
        ("why",),
        "why denied? Such as `User:alice topic orders`",
        lambda text: SecurityView.of(text) if text else AclsView(),
        asks=ApiKey.DESCRIBE_ACLS,
    ),
    "users": Name(
        ("user",), "users with passwords", lambda _: UsersView(), asks=ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS
    ),
    "profile": Name(
        ("profiles", "ctx"), "another cluster", lambda name: PulseView(name) if name else ProfilesView(), "profile"
    ),
    "quotas": Name(
        ("quota",), "limits of users, clients and addresses", lambda _: QuotasView(), asks=ApiKey.DESCRIBE_CLIENT_QUOTAS
    ),
}
_BY_ANY_NAME: Final = {alias: each for name, each in NAMES.items() for alias in (name, *each.aliases)}


def view_of(text: str) -> View:
    """Raises `ValueError` that says what there is."""
    name, _, rest = text.strip().partition(" ")
    found = _BY_ANY_NAME.get(name)
    if found is None:
        raise ValueError(f"there is no screen {name!r}; there are {', '.join(NAMES)}")
    if found.needed and not rest.strip():
        raise ValueError(f"{name}: name the {found.noun}")
    return found.view(rest.strip())


def offered(answered: Collection[str | int]) -> list[str]:
    """Returns the commands for which the cluster has data."""
    return [name for name, each in NAMES.items() if each.asks is None or each.asks in answered]


def completed(text: str, known: Mapping[str, Sequence[str]]) -> list[str]:
    """Returns the completions of a line."""
    name, space, rest = text.lstrip().partition(" ")
    if not space:
        return [each for each in known["screen"] if each.startswith(name)]
    found = _BY_ANY_NAME.get(name)
    if found is None or found.noun is None:
        return []
    return [f"{name} {each}" for each in known.get(found.noun, ()) if each.startswith(rest.lstrip())]
