"""The fields above a table are text, not Python values."""

import sys

import pytest

from sprawl.admin.output import Output, show
from sprawl.base.contract.topics import OneTopic


@pytest.mark.parametrize("is_terminal", [False, True])
def test_nested_fields_are_text(capsys, monkeypatch, is_terminal):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    facts = {
        "table": {"rows": None, "rest": {}, "problems": ["first", "second"]},
        "formats": {"key": {"format": "json"}},
        "marks": ["compacted", "table"],
    }
    show(OneTopic("t"), Output.TABLE, [], facts=facts)
    printed = capsys.readouterr().out
    assert all(text in printed for text in ("rows=-", "rest=-", "problems=first; second", "format=json"))
    assert "compacted,table" in printed
