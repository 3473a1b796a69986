"""Looks up a planted bug of links."""

from __future__ import annotations

from tools.simulate.planting import Mutant, planted


def bug(where: str, old: str, new: str):
    return planted(Mutant(where, f"sprawl.{where}", old, new))
