"""Rows as programs and spreadsheets read them."""

from __future__ import annotations

import pytest
import yaml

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
    for show, escaped in ((print_json, r"a\u001b\u009bü"), (print_yaml, r"a\e\x9Bü")):
        show(["a\x1b\x9bü"])
        assert escaped in capsys.readouterr().out


def test_yaml_keeps_the_types_of_values(capsys: pytest.CaptureFixture[str]) -> None:
    values = [{"rate": 1e-05, "names": ["no", "007", "1e3", "0o7", "", "a: b"], "none": None, "empty": {}}]
    print_yaml(values)
    printed = capsys.readouterr().out
    assert yaml.safe_load(printed) == values
    assert '"1e3"' in printed and '"0o7"' in printed, "they are numbers in YAML 1.2"


def test_columns_stay_aligned_after_wide_characters(capsys: pytest.CaptureFixture[str]) -> None:
    print_table([{"group": "注文", "lag": 1}, {"group": "orders", "lag": 2}])
    assert capsys.readouterr().out.splitlines()[1:] == ["注文    1  ", "orders  2  "]


def test_a_name_begins_no_row_or_cell_with_a_formula(capsys: pytest.CaptureFixture[str]) -> None:
    print_csv([{"=title": text} for text in ("x\r=1+1", "x;=1+1", 'a;b,"c"', None)])
    assert capsys.readouterr().out == '\'=title\n"x\r=1+1"\nx;\'=1+1\n"a;b,""c"""\n""\n'
