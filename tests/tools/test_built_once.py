"""Keeps programs that are built from sources, until these change."""

from __future__ import annotations

from pathlib import Path

import pytest

from tools.harness.built_once import built_once


def test_sources_are_built_again_only_when_they_change(tmp_path: Path) -> None:
    source = tmp_path / "source"
    built: list[str] = []

    def build(where: Path) -> None:
        built.append(source.read_text())
        (where / "program").write_text(source.read_text())

    for text in ("one", "one", "two", "one"):
        source.write_text(text)
        assert (built_once(tmp_path / "cache", [source], build) / "program").read_text() == text
    assert built == ["one", "two"]


def test_a_build_that_fails_leaves_nothing(tmp_path: Path) -> None:
    def fail(where: Path) -> None:
        (where / "half").touch()
        raise RuntimeError("no compiler")

    with pytest.raises(RuntimeError):
        built_once(tmp_path, [], fail)
    assert [path.name for path in tmp_path.iterdir()] == ["building"]
