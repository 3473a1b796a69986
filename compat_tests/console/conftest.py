"""A browser for the tests of the console. They are skipped where Chromium does not start."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest

from compat_tests import brokers
from compat_tests.console.real_cluster import BROWSER_ZONE, ConsoleCluster, all_views, console_cluster

if TYPE_CHECKING:
    from tools.console.browser import Browser


@pytest.fixture(scope="package")
def shared_browser() -> Iterator[Browser]:
    from selenium.common.exceptions import WebDriverException  # half a second, for these tests only

    from tools.console.browser import browser

    with ExitStack() as stack:
        try:
            found = stack.enter_context(browser())
        except WebDriverException as problem:
            pytest.skip(f"Chromium does not start here: {problem.msg}")
        yield found


@pytest.fixture
def page(shared_browser: Browser) -> Browser:
    """A blank page. The page of the last test would go on asking its stopped server, and log errors."""
    shared_browser.reset()
    return shared_browser


@pytest.fixture(scope="module")
def real(tmp_path_factory: pytest.TempPathFactory, shared_browser: Browser) -> Iterator[ConsoleCluster]:
    """Three real brokers. The browser is in another time zone while they run."""
    if brokers.is_kafka():
        pytest.skip("Apache Kafka has no console")
    with console_cluster(tmp_path_factory.mktemp("console")) as cluster:
        shared_browser.forget_logins()
        shared_browser.set_zone(BROWSER_ZONE)
        shared_browser.resize(800, 600)  # drawing takes most of the time
        yield cluster
        shared_browser.resize(1280, 860)
        shared_browser.reset()
        shared_browser.set_zone("")


@pytest.fixture(scope="module")
def views(real: ConsoleCluster, shared_browser: Browser) -> list[str]:
    shared_browser.open(real.url())
    return all_views(shared_browser)
