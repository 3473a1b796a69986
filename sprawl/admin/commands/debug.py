"""`sprawl-admin debug bundle`: collects files for support in one archive."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, NoReturn

import click

from sprawl.admin.debug_bundle import ERRORS, BundleContents, DebugBundle
from sprawl.admin.declarations import CommandSet, Option
from sprawl.admin.errors import fail
from sprawl.admin.options import NodeTarget
from sprawl.admin.session import run
from sprawl.operations.errors import CONFLICT, REFUSED

if TYPE_CHECKING:
    from sprawl.admin.session import Session

app = CommandSet()


@app.command("bundle")
def debug_bundle(
    where: NodeTarget,
    file: Annotated[
        Path | None,
        Option(
            "--output",
            "-o",
            help="File name of the archive. Default: `TIME-bundle.zip` in this directory.",
            metavar="FILE",
        ),
    ] = None,
    seconds: Annotated[
        float, Option("--max-seconds", help="Maximum run time of the command.", metavar="SECONDS", min=1)
    ] = 60.0,
) -> None:
    """Write an archive with settings, logs, metrics, metadata, versions and the doctor's findings.

    The archive contains no records and no secrets, and only you can read it. Its `errors.txt` lists missing
    information.

    Example: `sprawl-admin debug bundle`
    """
    if file is not None and file.exists():
        _reject(file)

    async def work(session: Session) -> tuple[Path, DebugBundle]:
        path = file or Path(f"{session.now_ms() // 1000}-bundle.zip")
        bundle = DebugBundle(path.name.removesuffix(".zip"))
        await BundleContents(session, where, bundle, seconds).collect()
        return path, bundle

    path, bundle = run(where, work, once=True)
    _write(path, bundle.packed())
    click.echo(str(path))
    if bundle.missing:
        click.echo(
            f"{len(bundle.missing)} files are missing or incomplete; {ERRORS} in the archive has the reasons", err=True
        )


def _write(path: Path, data: bytes) -> None:
    """Creates a file that only its owner can ever read. Exits if the file exists."""
    try:
        path.touch(mode=0o600, exist_ok=False)
    except FileExistsError:
        _reject(path)
    except OSError as problem:
        fail(f"{path}: {problem.strerror}", REFUSED)
    try:
        path.write_bytes(data)
    except OSError as problem:
        path.unlink()
        fail(f"{path}: {problem.strerror}", REFUSED)


def _reject(path: Path) -> NoReturn:
    fail(f"{path} already exists: choose another file with --output", CONFLICT)
