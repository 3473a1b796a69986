"""Bugs of repairs, stops and growth. The ordinary worlds of the first 30 seeds must catch each."""

from __future__ import annotations

from typing import Final

from tools.simulate.planting import Mutant

OPERATOR_MUTANTS: Final[tuple[Mutant, ...]] = ()
