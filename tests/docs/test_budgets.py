"""The manual stays short, and describes only today's product. Words are counted as by `wc -w`."""

from __future__ import annotations

import re

import pytest

from tools.docs import DOCS, pages

GENERATED = {*pages(), DOCS / "compatibility.md"}
WRITTEN = {
    path.relative_to(DOCS).as_posix(): path.read_text("utf-8")
    for path in sorted(DOCS.rglob("*.md"))
    if path not in GENERATED
}
FOR_USERS = {name: text for name, text in WRITTEN.items() if not name.startswith(("inside/", "architecture.md"))}
ABOUT_RELEASES = ("upgrades.md", "upgrade-notes.md", "inside/storage-files.md", "inside/tiers-files.md")


def words(*texts):
    return sum(len(text.split()) for text in texts)


def test_manual_is_within_its_budget():
    assert words(*WRITTEN.values()) <= 75_000
    assert words(*FOR_USERS.values()) <= 45_000


@pytest.mark.parametrize("name", FOR_USERS)
def test_user_page_is_short_and_needs_no_design_page(name):
    assert words(FOR_USERS[name]) <= 1_500
    assert "inside/" not in FOR_USERS[name]


def test_only_upgrade_and_format_pages_name_a_release():
    release = re.compile(r"(?<![\d.])0\.[1-9]\d*\.0\b")
    assert release.search(WRITTEN["upgrade-notes.md"])
    assert [name for name, text in WRITTEN.items() if release.search(text) and name not in ABOUT_RELEASES] == []


def test_no_page_keeps_an_anchor_for_a_former_heading():
    assert [name for name, text in WRITTEN.items() if "<a id=" in text] == []


def test_changelog_is_within_its_budget():
    assert words((DOCS.parent / "CHANGELOG.md").read_text("utf-8")) <= 600
