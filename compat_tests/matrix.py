"""The matrix of clients and features: gathered from the tests' outcomes, shown at the end, written to
`docs/compatibility.md`.

A pytest plugin. In: each test's report, with the client (its folder, or named by its marker) and the feature (its
marker) attached as properties, so that it works across xdist workers. Out: a table in the terminal, and the page, which
holds nothing that changes from run to run without cause (no times, no dates). The page is written only with
`--write-matrix`, and for Sprawl.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console
from rich.table import Table

from compat_tests import brokers
from compat_tests.clients import CLIENTS, NEEDS, Client
from tools.harness.needs import why_missing

HERE = Path(__file__).resolve().parent
PAGE = HERE.parent / "docs" / "compatibility.md"
#: The rows, in the order a reader wants them. A marker with another name is an error.
FEATURES = (
    "produce and consume",
    "keys, headers, empty and null values",
    "tombstones",
    "compression",
    "large messages",
    "whole file, byte by byte",
    "acks",
    "idempotence",
    "transactions",
    "pipelining",
    "many partitions",
    "timestamps",
    "seek",
    "seek by time",
    "long poll",
    "fetch sessions",
    "groups: join and leave",
    "groups: static membership",
    "groups: committed offsets",
    "share groups",
    "streams groups",
    "admin: topics",
    "admin: partitions",
    "admin: configs",
    "admin: delete records",
    "admin: groups",
    "admin: cluster",
    "auto-create",
    "errors",
    "TLS with client certificates",
    "SASL authentication",
    "every version",
    "bad input",
    "restart",
    "kill -9",
    "a cluster with direct routing",
    "a cluster behind one address",
)
#: Folders that are no client's: their tests are about several, about a server Sprawl talks to, about clusters. Only
#: those that name a client are in the matrix: `feature(name, client="kcat")`.
OTHERS = (
    "admin",
    "console",
    "objects",
    "tiers",
    "cluster",
    "chaos",
    "compaction",
    "compiled",
    "formats",
    "installs",
    "logins",
    "programs",
    "registry",
    "security",
)
Cell = dict[str, int]


class Matrix:
    """Collects outcomes while the tests run; prints them at the end."""

    def __init__(self) -> None:
        self.cells: dict[tuple[str, str], Cell] = defaultdict(lambda: defaultdict(int))
        self.reasons: dict[str, set[str]] = defaultdict(set)

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        for item in items:
            if HERE not in item.path.parents:
                continue
            marker = item.get_closest_marker("feature")
            client = item.path.relative_to(HERE).parts[0]
            if client in OTHERS:
                if marker is None:
                    continue
                client = marker.kwargs["client"]
            if marker is None or marker.args[0] not in FEATURES:
                raise pytest.UsageError(
                    f"{item.nodeid} needs @pytest.mark.feature with a name from compat_tests/matrix.py"
                )
            # Clients leave sockets and event loops to the garbage collector; that is their matter.
            item.add_marker(pytest.mark.filterwarnings("ignore"))
            item.user_properties += [("client", client), ("feature", marker.args[0])]
            if client in NEEDS:
                item.add_marker(pytest.mark.needs(*NEEDS[client]))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        about = dict(report.user_properties)
        if "feature" not in about or (report.when != "call" and report.passed):
            return
        self.cells[str(about["feature"]), str(about["client"])][report.outcome] += 1
        if report.skipped and isinstance(report.longrepr, tuple):
            self.reasons[str(about["client"])].add(report.longrepr[2].removeprefix("Skipped: "))

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        if not self.cells:
            return
        clients = [client for client in CLIENTS if any(name == client.name for _, name in self.cells)]
        console = Console(file=terminalreporter._tw._file, width=max(140, terminalreporter._tw.fullwidth))
        console.print(self._table(clients))
        if terminalreporter.config.getoption("write_matrix", False) and brokers.TARGET == "sprawl":
            PAGE.write_text(self.page())
            console.print(f"written: {PAGE.relative_to(HERE.parent)}")

    def page(self) -> str:
        """The page in Markdown."""
        lines = [
            "# Compatibility with clients",
            "",
            "Each test runs an unmodified client against a broker started with `sprawl start`. The same tests pass",
            "against Apache Kafka (`SPRAWL_COMPAT_TARGET=kafka`) and with [diskless topics](how-to/diskless.md)",
            "(`SPRAWL_COMPAT_TARGET=diskless`). With `SPRAWL_COMPAT_TARGET=balanced`, they run on three brokers behind",
            "HAProxy. `make compat` generates this page from the results of `compat_tests/`.",
            "",
            f"Tested: {brokers.describe()}.",
            "",
            "| feature | " + " | ".join(client.title for client in CLIENTS) + " |",
            "|---|" + "---|" * len(CLIENTS),
        ]
        for feature in FEATURES:
            cells = (_words(self.cells.get((feature, client.name))) for client in CLIENTS)
            lines.append(f"| {feature} | " + " | ".join(cells) + " |")
        lines += [
            "",
            "Each cell shows the number of tests that passed. An empty cell means that no test exists.",
            "",
            "| client | version |",
            "|---|---|",
        ]
        for client in CLIENTS:
            lines.append(f"| {client.title} | {_version(client)} |")
        if any(self.reasons.values()):
            lines += ["", "## Skipped tests", ""]
            titles = {client.name: client.title for client in CLIENTS}
            lines += [f"- {titles[client]}: {reason}" for client in titles for reason in sorted(self.reasons[client])]
        return "\n".join(lines) + "\n"

    def _table(self, clients: Iterable[Client]) -> Table:
        table = Table(title=f"{brokers.describe()}: clients and features", title_justify="left")
        table.add_column("feature")
        for client in clients:
            table.add_column(client.title, justify="center")
        for feature in FEATURES:
            if any(row == feature for row, _ in self.cells):
                table.add_row(feature, *(_coloured(self.cells.get((feature, client.name))) for client in clients))
        return table


def _words(cell: Cell | None) -> str:
    if not cell:
        return ""
    if cell.get("failed"):
        return f"**fail** ({cell['failed']} of {sum(cell.values())})"
    if cell.get("passed"):
        return f"pass ({cell['passed']})" + (f", {cell['skipped']} skipped" if cell.get("skipped") else "")
    return "skipped"


def _coloured(cell: Cell | None) -> str:
    words = _words(cell).replace("**", "")
    colour = {"": "dim", "f": "red", "p": "green", "s": "yellow"}[words[:1]]
    return f"[{colour}]{words or '-'}[/{colour}]"


def _version(client: Client) -> str:
    return "not here" if any(map(why_missing, NEEDS.get(client.name, ()))) else client.version_of()
