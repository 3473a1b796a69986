"""Completion scripts install once and work in a real shell."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest
import shellingham
from click.testing import CliRunner

from sprawl.admin import cli, completion
from sprawl.server import commands


def complete(line):
    variables = {"_SPRAWL_ADMIN_COMPLETE": "bash_complete", "COMP_WORDS": line, "COMP_CWORD": str(line.count(" "))}
    result = CliRunner().invoke(cli.app, [], env=variables, prog_name="sprawl-admin", catch_exceptions=False)
    return [candidate.removeprefix("plain,") for candidate in result.stdout.splitlines() if candidate]


def test_commands_and_choices_are_completed():
    assert complete("sprawl-admin topic cre") == ["create"]
    assert complete("sprawl-admin topic list --output = ya") == ["yaml"]


@pytest.mark.parametrize(
    "line",
    [
        "sprawl-admin -b 127.0.0.1 : 9192 topic describe li",
        "sprawl-admin topic describe --bootstrap-server = 127.0.0.1 : 9192 li",
    ],
)
def test_an_address_that_bash_has_split_selects_the_cluster(line, monkeypatch):
    monkeypatch.setattr(completion, "_names", lambda work, incomplete: [completion.typed_address()])
    assert complete(line) == ["127.0.0.1:9192"]


def test_a_line_that_would_be_rejected_completes_without_an_error(monkeypatch):
    monkeypatch.setattr(completion, "_names", lambda work, incomplete: [])  # a broker may run on the default port
    assert complete("sprawl-admin topic alter orders --config a=b '") == []
    assert complete("sprawl-admin topic create a -p 1 -p 2 --rep")[0] == "--replicas"


def test_names_with_shell_syntax_or_control_characters_are_omitted(monkeypatch):
    plain = ["billing.v2-eu_1", "größe", "acme/billing:1"]
    others = ["$(date)", "a;b", "a b", "it's", "*", "`id`", "~", "a,b", "two\nlines", "a\n", "a\x1b[2J", "a\u202eb"]
    monkeypatch.setattr(completion, "_names", lambda work, incomplete: [*others, *plain])
    assert complete("sprawl-admin group describe ") == plain


@pytest.mark.parametrize(
    ("shell", "script", "startup_file"),
    [
        ("bash", ".bash_completions/sprawl.sh", ".bashrc"),
        ("zsh", ".zfunc/_sprawl", ".zshrc"),
        ("fish", ".config/fish/completions/sprawl.fish", None),
    ],
)
def test_installing_twice_changes_the_startup_file_once(shell, script, startup_file, tmp_path, monkeypatch):
    monkeypatch.setattr(shellingham, "detect_shell", lambda: (shell, shell))
    monkeypatch.setenv("HOME", str(tmp_path))
    for _ in range(2):
        assert CliRunner().invoke(commands.app, ["--install-completion"]).exit_code == 0
    assert (tmp_path / script).read_text() == CliRunner().invoke(commands.app, ["--show-completion"]).stdout
    if startup_file:
        assert len((tmp_path / startup_file).read_text().strip().splitlines()) == 1


@pytest.mark.needs("bash")
def test_bash_completes_with_the_script():
    script = """
    eval "$(_SPRAWL_ADMIN_COMPLETE=bash_source sprawl-admin)"
    COMP_WORDS=(sprawl-admin topic list -o j) COMP_CWORD=4
    _sprawl_admin_completion sprawl-admin
    echo "${COMPREPLY[@]}"
    """
    environment = os.environ | {"PATH": f"{sys.prefix}/bin:{os.environ['PATH']}"}
    assert subprocess.check_output(["bash", "-c", script], env=environment, text=True) == "json\n"
