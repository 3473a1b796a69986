"""Shell completion: installs a script for the user's shell, and answers the requests of that script.

A script runs the program with `_SPRAWL_ADMIN_COMPLETE=complete_SHELL` and the typed line in further variables. Scripts
that earlier releases installed stay in users' home directories, so the variables and the output formats are fixed. They
differ from Click's own, and Click only computes the candidates.
"""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from collections.abc import Sequence
from os import environ
from pathlib import Path
from typing import Any, Final

import click
from click.shell_completion import CompletionItem, ShellComplete

_POWERSHELL: Final = """\
Register-ArgumentCompleter -Native -CommandName %(program)s -ScriptBlock {
    param($word, $line, $cursor)
    $Env:%(variable)s = 'complete_powershell'
    $Env:_TYPER_COMPLETE_ARGS = "$line"
    $Env:_TYPER_COMPLETE_WORD_TO_COMPLETE = $word
    try { $candidates = @(%(program)s) } finally { $Env:%(variable)s = $null }
    foreach ($candidate in $candidates) {
        $value, $description = $candidate -split ':::', 2
        [Management.Automation.CompletionResult]::new($value, $value, 'ParameterValue', $description)
    }
}"""
_SCRIPTS: Final = {
    "bash": """\
%(function)s() {
    local candidate
    COMPREPLY=()
    while IFS= read -r candidate; do
        COMPREPLY+=("$(printf %%q "$candidate")")
    done < <(env COMP_WORDS="${COMP_WORDS[*]}" COMP_CWORD="$COMP_CWORD" %(variable)s=complete_bash "$1")
}
complete -o default -F %(function)s %(program)s""",
    "zsh": """\
#compdef %(program)s
%(function)s() {
    eval "$(_TYPER_COMPLETE_ARGS="${words[1,CURRENT]}" %(variable)s=complete_zsh %(program)s)"
}
compdef %(function)s %(program)s
if [[ $zsh_eval_context[-1] == loadautofunc ]]; then %(function)s; fi""",
    "fish": """\
function %(function)s
    env %(variable)s=complete_fish _TYPER_COMPLETE_ARGS=(commandline -cp) %(program)s; or __fish_complete_path (commandline -ct)
end
complete --command %(program)s --no-files --arguments '(%(function)s)'""",  # noqa: E501
    "powershell": _POWERSHELL,
    "pwsh": _POWERSHELL,
}


def options() -> list[click.Parameter]:
    flags = (
        ("--install-completion", _install, "Install completion for the current shell."),
        ("--show-completion", _show, "Print the completion script for the current shell."),
    )
    return [
        click.Option([flag], is_flag=True, is_eager=True, expose_value=False, callback=callback, help=description)
        for flag, callback, description in flags
    ]


def answer_request(command: click.Command) -> None:
    """Prints the answer and exits if a completion script has started the program. Otherwise does nothing."""
    program = command.name or ""
    action, _, shell = environ.get(_variable(program), "").partition("_")
    if shell not in _SCRIPTS or action not in ("complete", "source"):
        return
    if action == "source":
        click.echo(_script(program, shell))
        sys.exit(0)
    typed, incomplete = _typed_words(shell)
    completions = ShellComplete(command, {}, program, _variable(program)).get_completions(typed, incomplete)
    # The shells complete file names themselves. Names come from clients, and may contain control characters.
    candidates = [item for item in completions if item.type == "plain" and item.value.isprintable()]
    if environ.get("_TYPER_COMPLETE_FISH_ACTION") != "is-args":
        for line in _answer(shell, candidates):
            click.echo(line)
    sys.exit(1 if shell == "fish" and not candidates else 0)


def _typed_words(shell: str) -> tuple[list[str], str]:
    """Returns the complete words after the program's name, and the word at the cursor."""
    if shell == "bash":
        words = _split(environ.get("COMP_WORDS", ""))
        cursor = int(environ.get("COMP_CWORD", len(words)))
        return _rejoined(words[1:cursor]), words[cursor] if cursor < len(words) else ""
    line = environ.get("_TYPER_COMPLETE_ARGS", "")
    words = _split(line)[1:]
    is_new_word = (
        line.endswith(" ") if shell in ("zsh", "fish") else not environ.get("_TYPER_COMPLETE_WORD_TO_COMPLETE")
    )
    return (words, "") if is_new_word or not words else (words[:-1], words[-1])


def _rejoined(words: Sequence[str]) -> list[str]:
    """Undoes bash's splitting of `--bootstrap-server=host:9092` at the equals sign and the colon."""
    line = "\0".join(words).removesuffix("\0=")
    return re.sub("\0([:=]+)\0", r"\1", line).split("\0") if words else []


def _split(line: str) -> list[str]:
    """Splits a line as a shell does. Its last word may lack the closing quote."""
    for ending in ("", "'", '"'):
        try:
            return shlex.split(line + ending)
        except ValueError:
            continue
    return line.split()


def _answer(shell: str, candidates: Sequence[CompletionItem[Any]]) -> list[str]:
    described = [(item.value, " ".join((item.help or "").replace("`", "").split())) for item in candidates]
    if shell == "bash":
        return [value for value, _ in described]
    if shell == "fish":
        return [f"{value}\t{description}" if description else value for value, description in described]
    if shell != "zsh":
        return [f"{value}:::{description or ' '}" for value, description in described]
    # zsh evaluates the answer, so every candidate is quoted.
    entries = [
        value.replace("\\", "\\\\").replace(":", "\\:") + (f":{description}" if description else "")
        for value, description in described
    ]
    return [f"local -a candidates=({shlex.join(entries)}); _describe value candidates" if entries else "_files"]


def _show(context: click.Context, _parameter: click.Parameter, is_set: bool) -> None:
    if is_set and not context.resilient_parsing:
        click.echo(_script(context.command.name or "", _current_shell()))
        context.exit()


def _install(context: click.Context, _parameter: click.Parameter, is_set: bool) -> None:
    if not is_set or context.resilient_parsing:
        return
    program, shell, home = context.command.name or "", _current_shell(), Path.home()
    script = _script(program, shell)
    if shell == "bash":
        path = _write(home / ".bash_completions" / f"{program}.sh", script)
        _append_once(home / ".bashrc", "source '" + str(path).replace("'", "'\\''") + "'")
    elif shell == "zsh":
        path = _write(home / ".zfunc" / f"_{program}", script)
        _append_once(home / ".zshrc", "fpath+=~/.zfunc; autoload -Uz compinit; compinit")
    elif shell == "fish":
        path = _write(home / ".config" / "fish" / "completions" / f"{program}.fish", script)
    else:
        query = [shell, "-NoProfile", "-Command", "$PROFILE"]
        path = Path(subprocess.run(query, check=True, capture_output=True, text=True).stdout.strip())  # noqa: S603
        _append_once(path, script)
    click.echo(f"Installed {shell} completion in {path}. It takes effect in new terminals.")
    context.exit()


def _current_shell() -> str:
    import shellingham  # only these two flags need it

    try:
        shell: str = shellingham.detect_shell()[0]
    except shellingham.ShellDetectionFailure:
        shell = Path(environ.get("SHELL", "unknown")).name
    if shell not in _SCRIPTS:
        raise click.ClickException(f"Completion is not available for the shell {shell}. Use bash, zsh, fish or pwsh.")
    return shell


def _variable(program: str) -> str:
    return f"_{program}_COMPLETE".replace("-", "_").upper()


def _script(program: str, shell: str) -> str:
    function = f"_{program}_completion".replace("-", "_")
    return _SCRIPTS[shell] % {"program": program, "variable": _variable(program), "function": function}


def _write(path: Path, script: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"{script}\n", "utf-8")
    return path


def _append_once(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    addition = text.encode("utf-8", "surrogateescape")
    if not path.exists() or addition not in path.read_bytes():
        with path.open("ab") as file:
            file.write(b"\n" + addition + b"\n")
