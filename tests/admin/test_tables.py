"""Rows as programs and spreadsheets read them."""

from __future__ import annotations

import pytest

from sprawl.admin.output import print_csv, print_json, print_table, print_yaml


def test_spreadsheets_do_not_calculate_names(capsys: pytest.CaptureFixture[str]) -> None:
    texts = ["=1+1", " =HYPERLINK(0)", "@SUM(1)", "-2+cmd|' /C calc'!A0", "@acme/billing", "-1", "a=b"]
    print_csv([{"group": text, "lag": -5, "topics": ["=a", "b"]} for text in texts])
    shown = [line.removesuffix(",-5,'=a b") for line in capsys.readouterr().out.splitlines()[1:]]
    assert shown == ["'=1+1", "' =HYPERLINK(0)", "'@SUM(1)", "'-2+cmd|' /C calc'!A0", "@acme/billing", "-1", "a=b"]


@pytest.mark.parametrize("name", ["bill\x1b[2Jing\n", "größe\x1b[2J\n"])
def test_a_terminal_does_not_obey_names(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    print_table([{"group": name}, {"group": "b"}])
    lines = [line.rstrip() for line in capsys.readouterr().out.splitlines()]
    assert lines == ["GROUP", name.replace("\x1b", r"\x1b").replace("\n", r"\n"), "b"]


def test_json_and_yaml_have_escapes_for_all_control_characters(capsys: pytest.CaptureFixture[str]) -> None:
    for show in (print_json, print_yaml):
        show(["a\x1b\x9bü"])
        assert r"a\u001b\u009bü" in capsys.readouterr().out


def test_a_name_begins_no_row_or_cell_with_a_formula(capsys: pytest.CaptureFixture[str]) -> None:
    print_csv([{"=title": text} for text in ("x\r=1+1", "x;=1+1", 'a;b,"c"', None)])
    assert capsys.readouterr().out == '\'=title\n"x\r=1+1"\nx;\'=1+1\n"a;b,""c"""\n""\n'
