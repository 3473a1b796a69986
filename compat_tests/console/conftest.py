"""A browser for the tests of the console. They are skipped where Chromium does not start."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest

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
