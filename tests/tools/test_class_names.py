"""The rule that a class name occurs once."""

from __future__ import annotations

from pathlib import Path

from tools.lint.class_names import repeated


def test_repeated_names_are_found_in_code_and_not_in_docstrings(tmp_path: Path) -> None:
    (tmp_path / "one.py").write_text('"""\nclass Log: an example\n"""\n\nclass Log: ...\nclass Segment(Log): ...\n')
    (tmp_path / "two.py").write_text("def make():\n    class Segment: ...\n")
    found = repeated([tmp_path])
    assert found == {"Segment": [str(tmp_path / "one.py"), str(tmp_path / "two.py")]}
