"""The screens that can be opened by name, and the tabs that group them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.admin.tui.view import View
from sprawl.admin.tui.views.alerts import ALERTS, AlertsView, DoctorView, EventsView
from sprawl.admin.tui.views.balancer import BALANCER, FORECAST, BalancerView, ForecastView
from sprawl.admin.tui.views.brokers import BrokersView, QuorumView, RingView
from sprawl.admin.tui.views.groups import REBALANCES, GroupOffsetsView, GroupsView, RebalancesView, ShareGroupsView
from sprawl.admin.tui.views.hotspots import BusiestView, HotspotsView
from sprawl.admin.tui.views.letters import LettersView
from sprawl.admin.tui.views.listed import AclsView, FeaturesView, QuotasView, SecurityView, TransactionsView, UsersView
from sprawl.admin.tui.views.loads import LOAD, LoadView
from sprawl.admin.tui.views.messages import MessagesView
from sprawl.admin.tui.views.overview import OverviewView, ProfilesView
from sprawl.admin.tui.views.partitions import SEGMENTS, PartitionsView, SegmentsView
from sprawl.admin.tui.views.storage import ACTIVITY, StorageView, TiersView
from sprawl.admin.tui.views.topics import ConfigsView, TopicsView
from sprawl.operations.cluster.hotspots import HOTSPOTS_ROUTE
from sprawl_protocol.api import ApiKey

Offers = Callable[[str | int], bool]
"""Tests whether the cluster serves an HTTP route or a Kafka API."""


@dataclass(frozen=True, slots=True)
class ScreenName:
    tab: str
    aliases: str
    description: str
    view: Callable[[str], View]
    """Builds the view from the text after the name."""
    requires: str | ApiKey | None = None
    argument: str | None = None
    """The kind of name that may follow."""
    needs_argument: bool = False
    in_tab: bool = True
    """False if `[` and `]` skip the screen."""


def _plain(
    tab: str, aliases: str, description: str, view: Callable[[], View], requires: str | ApiKey | None = None
) -> ScreenName:
    return ScreenName(tab, aliases, description, lambda _: view(), requires)


def _about(
    argument: str, aliases: str, description: str, view: Callable[[str], View], requires: str | None = None
) -> ScreenName:
    tab = "Topics" if argument == "topic" else "Groups"
    return ScreenName(tab, aliases, description, view, requires, argument, needs_argument=True, in_tab=False)


NAMES: Final[Mapping[str, ScreenName]] = {
    "pulse": _plain("Overview", "p overview", "the overview", OverviewView),
    "topics": _plain("Topics", "t topic", "topics with their rates", TopicsView),
    "partitions": ScreenName(
        "Topics",
        "part",
        "all partitions, or those of a topic",
        lambda topic: PartitionsView(topic or None),
        argument="topic",
    ),
    "messages": _about("topic", "m", "records of a topic, live", MessagesView),
    "segments": _about("topic", "", "segments of a partition: `orders 0`", SegmentsView.of, SEGMENTS),
    "letters": _about("topic", "dlq", "dead letters in a topic", LettersView),
    "configs": _about("topic", "c config", "configuration of a topic, or of `broker 1`", ConfigsView.of),
    "groups": _plain("Groups", "g", "consumer groups and their lag", GroupsView),
    "group": _about("group", "", "one group, by partition", GroupOffsetsView),
    "rebalances": _about("group", "", "recent rebalances of a group", RebalancesView, REBALANCES),
    "shares": _plain("Groups", "share", "share groups", ShareGroupsView, ApiKey.SHARE_GROUP_DESCRIBE),
    "transactions": _plain("Groups", "txn", "transactions", TransactionsView, ApiKey.LIST_TRANSACTIONS),
    "brokers": _plain("Brokers", "b broker", "brokers, gossip, network links and DHT shares", BrokersView),
    "load": _plain("Brokers", "", "broker load and the most expensive producers", LoadView, LOAD),
    "ring": _plain("Brokers", "r", "leaders and replicas by rack and host", RingView),
    "quorum": _plain("Brokers", "", "voters of the metadata quorum", QuorumView),
    "features": _plain("Brokers", "", "feature levels", FeaturesView),
    "hotspots": _plain("Hotspots", "", "hot partitions and their causes", HotspotsView, HOTSPOTS_ROUTE),
    "busiest": _plain("Hotspots", "", "partitions with the most records/s", BusiestView),
    "forecast": _plain("Hotspots", "", "predicted traffic by partition", ForecastView, FORECAST),
    "balancer": _plain("Hotspots", "", "planned and completed moves", BalancerView, BALANCER),
    "storage": _plain("Storage", "", "memory, disk and bucket by topic", StorageView, ACTIVITY),
    "tiers": _plain("Storage", "", "tiered offsets by partition", TiersView),
    "alerts": _plain("Events", "a alert", "firing alerts and their history", AlertsView, ALERTS),
    "doctor": _plain("Events", "d", "health checks with their fixes", DoctorView),
    "events": _plain("Events", "e", "automatic actions of the cluster", EventsView),
    "acls": _plain("Access", "acl", "ACLs", AclsView, ApiKey.DESCRIBE_ACLS),
    "users": _plain("Access", "user", "SCRAM users", UsersView, ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS),
    "quotas": _plain("Access", "quota", "client quotas", QuotasView, ApiKey.DESCRIBE_CLIENT_QUOTAS),
    "security": ScreenName(
        "Access",
        "why",
        "effective permissions: `User:alice topic orders`",
        lambda text: SecurityView.of(text) if text else AclsView(),
        ApiKey.DESCRIBE_ACLS,
        in_tab=False,
    ),
    "profile": ScreenName(
        "Overview",
        "profiles ctx",
        "switch to another cluster",
        lambda name: OverviewView(name) if name else ProfilesView(),
        argument="profile",
        in_tab=False,
    ),
}
TABS: Final = tuple(dict.fromkeys(screen.tab for screen in NAMES.values()))
_BY_ALIAS: Final = {alias: screen for name, screen in NAMES.items() for alias in (name, *screen.aliases.split())}


def view_of(text: str) -> View:
    """Parses a line such as `messages orders`. Raises `ValueError`."""
    name, _, argument = text.strip().partition(" ")
    if (screen := _BY_ALIAS.get(name)) is None:
        raise ValueError(f"Unknown screen {name!r}. Choose one of: {', '.join(NAMES)}.")
    if screen.needs_argument and not argument.strip():
        raise ValueError(f"Specify the {screen.argument}: {name} NAME")
    return screen.view(argument.strip())


def offered(offers: Offers) -> list[str]:
    """Returns the screens that the cluster supports."""
    return [name for name, screen in NAMES.items() if screen.requires is None or offers(screen.requires)]


def tab_views(tab: str, offers: Offers = lambda _: True) -> list[str]:
    return [name for name in offered(offers) if NAMES[name].tab == tab and NAMES[name].in_tab]


def completed(text: str, known: Mapping[str, Sequence[str]]) -> list[str]:
    """Returns the completions of a line. `known` has the names of screens, topics, groups and profiles."""
    name, space, argument = text.lstrip().partition(" ")
    if not space:
        return [screen for screen in known["screen"] if screen.startswith(name)]
    if (screen := _BY_ALIAS.get(name)) is None or screen.argument is None:
        return []
    return [f"{name} {choice}" for choice in known.get(screen.argument, ()) if choice.startswith(argument.lstrip())]
