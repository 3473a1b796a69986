"""Tells users how to install an optional part of Sprawl."""

from __future__ import annotations


def install_advice(extra: str) -> str:
    """Returns the command that installs an extra.

    It names a path, because Sprawl is in no package registry: a package of its name there would be a stranger's.
    """
    return f"pip install './sprawl[{extra}]', with the path of your clone or wheel"
