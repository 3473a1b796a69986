"""Installs Click's completion script for the user's shell."""

from __future__ import annotations

import re
import subprocess
from os import environ
from pathlib import Path

import click
from click.shell_completion import BashComplete, add_completion_class, get_completion_class


@add_completion_class
class _BashWithAddresses(BashComplete):
    source_template = BashComplete.source_template.replace("-o nosort", "-o nosort -o default")  # else file names

    def get_completion_args(self) -> tuple[list[str], str]:
        """Undoes bash's splitting of `--bootstrap-server=host:9092` at the equals sign and the colon."""
        words, incomplete = super().get_completion_args()
        line = re.sub("\0([:=]+)\0", r"\1", "\0".join(words).removesuffix("\0="))
        return line.split("\0") if words else [], incomplete


def options() -> list[click.Parameter]:
    flags = (
        ("--install-completion", _install, "Install completion for the current shell."),
        ("--show-completion", _show, "Print the completion script for the current shell."),
    )
    return [
        click.Option([flag], is_flag=True, is_eager=True, expose_value=False, callback=callback, help=description)
        for flag, callback, description in flags
    ]


def _show(context: click.Context, _parameter: click.Parameter, is_set: bool) -> None:
    if is_set and not context.resilient_parsing:
        click.echo(_script(context.command, _current_shell()))
        context.exit()


def _install(context: click.Context, _parameter: click.Parameter, is_set: bool) -> None:
    if not is_set or context.resilient_parsing:
        return
    program, shell, home = context.command.name or "", _current_shell(), Path.home()
    script = _script(context.command, shell)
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
    return shell


def _script(command: click.Command, shell: str) -> str:
    completion = get_completion_class("powershell" if shell == "pwsh" else shell)
    if completion is None:
        raise click.ClickException(f"Completion is not available for the shell {shell}. Use bash, zsh, fish or pwsh.")
    program = command.name or ""
    return completion(command, {}, program, f"_{program}_COMPLETE".replace("-", "_").upper()).source()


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
