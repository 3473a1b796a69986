"""Tables on a terminal have a frame and units. Pipes get exact values."""

import io

import click
import pytest
from rich.cells import cell_len

from sprawl.admin.output import print_table

ROW = {
    "name": "[red]注文\x1b[2J",
    "lag": 1234567,
    "end": 1234567,
    "disk_bytes": 1_234_567,
    "internal": False,
    "rack": None,
}


class Terminal(io.StringIO):
    def isatty(self):
        return True


def printed(monkeypatch, stream, columns, **options):
    monkeypatch.setenv("COLUMNS", str(columns))
    monkeypatch.setenv("TERM", "dumb" if not stream.isatty() else "xterm")
    monkeypatch.setattr("sys.stdout", stream)
    print_table([ROW], **options)
    return click.unstyle(stream.getvalue()).splitlines()


def test_terminal_gets_units_and_names_stay_text(monkeypatch):
    top, header, _, row, _ = lines = printed(monkeypatch, Terminal(), 120)
    assert top.startswith("╭")
    assert header.replace("│", "").split() == ["NAME", "LAG", "END", "DISK", "INTERNAL", "RACK"]
    assert [cell.strip() for cell in row.split("│")[1:-1]] == [
        "[red]注文\\x1b[2J",
        "1,234,567",
        "1234567",
        "1.2 MB",
        "no",
        "-",
    ]
    assert len(set(map(cell_len, lines))) == 1


def test_narrow_terminal_keeps_words_whole_and_names_hidden_columns(monkeypatch):
    header, row, *note = printed(monkeypatch, Terminal(), 42)
    assert header.split() == ["NAME", "LAG", "END", "DISK"]
    assert row.split()[1:] == ["1,234,567", "1234567", "1.2", "MB"]
    assert " ".join(" ".join(note).split()) == "Not shown at this width: INTERNAL. Use -o wide."


@pytest.mark.parametrize(("stream", "wide"), [(io.StringIO, False), (Terminal, True)])
def test_pipes_and_wide_output_have_exact_values(monkeypatch, stream, wide):
    header, row = printed(monkeypatch, stream(), 120, wide=wide)
    assert header.split() == ["NAME", "LAG", "END", "DISK_BYTES", "INTERNAL", "RACK"]
    assert row.split()[1:] == ["1234567", "1234567", "1234567", "False", "-"]
