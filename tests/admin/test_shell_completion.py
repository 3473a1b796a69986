"""Completion scripts install once, work in a real shell, and keep the protocol of earlier releases."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys

import pytest
import shellingham
from click.testing import CliRunner

from sprawl.admin import cli, completion
from sprawl.server import commands


def complete(shell, line, **variables):
    variables |= {"_SPRAWL_ADMIN_COMPLETE": f"complete_{shell}", "_TYPER_COMPLETE_ARGS": line}
    result = CliRunner().invoke(cli.app, [], env=variables, catch_exceptions=False)
    return result.exit_code, result.stdout


def test_scripts_of_earlier_releases_get_the_answers_that_they_expect():
    line = "sprawl-admin topic cre"
    assert complete("bash", "", COMP_WORDS=line, COMP_CWORD="2") == (0, "create\n")
    assert complete("bash", "", COMP_WORDS="sprawl-admin topic list --output = ya", COMP_CWORD="5") == (0, "yaml\n")
    assert complete("fish", line, _TYPER_COMPLETE_FISH_ACTION="get-args") == (0, "create\tCreate a topic.\n")
    assert complete("fish", line, _TYPER_COMPLETE_FISH_ACTION="is-args") == (0, "")
    assert complete("fish", f"{line}x", _TYPER_COMPLETE_FISH_ACTION="is-args") == (1, "")
    assert complete("powershell", line, _TYPER_COMPLETE_WORD_TO_COMPLETE="cre") == (0, "create:::Create a topic.\n")
    assert complete("zsh", "sprawl-admin --command-config ") == (0, "_files\n")


@pytest.mark.parametrize(
    "line",
    [
        "sprawl-admin -b 127.0.0.1 : 9192 topic describe li",
        "sprawl-admin topic describe --bootstrap-server = 127.0.0.1 : 9192 li",
    ],
)
def test_an_address_that_bash_has_split_selects_the_cluster(line, monkeypatch):
    monkeypatch.setattr(completion, "_names", lambda work, incomplete: [completion.typed_address()])
    assert complete("bash", "", COMP_WORDS=line, COMP_CWORD=str(len(line.split()) - 1)) == (0, "127.0.0.1:9192\n")


def test_a_line_that_would_be_rejected_completes_without_an_error(monkeypatch):
    monkeypatch.setattr(completion, "_names", lambda work, incomplete: [])  # a broker may run on the default port
    assert complete("fish", "sprawl-admin topic alter orders --config a=b '") == (1, "")
    assert complete("fish", "sprawl-admin topic create a -p 1 -p 2 --rep")[1].startswith("--replicas\t")


def test_names_from_clients_stay_text_when_zsh_evaluates_them(monkeypatch):
    monkeypatch.setattr(completion, "_names", lambda work, incomplete: ["it's $(date):1", "two\nlines"])
    _, answer = complete("zsh", "sprawl-admin group describe ")
    assert shlex.split(answer.partition("=(")[2].rpartition("); ")[0]) == ["it's $(date)\\:1"]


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
    eval "$(_SPRAWL_ADMIN_COMPLETE=source_bash sprawl-admin)"
    COMP_WORDS=(sprawl-admin topic list -o j) COMP_CWORD=4
    _sprawl_admin_completion sprawl-admin
    echo "${COMPREPLY[@]}"
    """
    environment = os.environ | {"PATH": f"{sys.prefix}/bin:{os.environ['PATH']}"}
    assert subprocess.check_output(["bash", "-c", script], env=environment, text=True) == "json\n"
