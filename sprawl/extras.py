"""Reports how to get an optional part of Sprawl, or that `make start` is still installing it."""

from __future__ import annotations

from sprawl.base.runtime.installation import is_installing


def install_advice(extra: str) -> str:
    """Returns the command that installs an extra.

    It has a path, because Sprawl is in no package registry: a package of its name there would be a stranger's.
    """
    return f"pip install './sprawl[{extra}]', with the path of your clone or wheel"


def why_unavailable(feature: str, extra: str) -> str:
    """Returns the error message for a feature whose libraries are missing, with the next step."""
    if is_installing(extra):
        return f"{feature} support is still being installed; retry in a few seconds"
    return f"{feature} support is not installed: {install_advice(extra)}"
