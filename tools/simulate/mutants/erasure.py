"""Bugs that report a value as erased while it is still stored."""

from __future__ import annotations

from typing import Final

from tools.simulate.mutants.worlds import OF_LEADERS
from tools.simulate.planting import Mutant

_STEPS: Final = "sprawl.features.erasure.cluster_search:search_steps"
_WORLD: Final = {"workloads": ("erasure",), "nodes": 3, "diskless": False, "layout": None, "pause": 0.5}


def _bug(name: str, where: str, old: str, new: str, **world: object) -> Mutant:
    return Mutant(name, where, old, new, OF_LEADERS, _WORLD | world)


MUTANTS: Final = (
    _bug("check-skips-the-bucket", _STEPS, "yield KeySearchStep.BUCKETS, led", "pass", tiered=True),
    _bug("check-skips-followers", _STEPS, "for node in nodes}", "for node in ()}", tiered=False),
    _bug("check-leaves-the-write-ahead-log", _STEPS, "dict.fromkeys(nodes, numbers)", "{}", tiered=False),
    _bug(
        "check-takes-silence-for-clean",
        "sprawl.features.erasure.cluster_search:ClusterKeySearch._ask",
        'self._result.unsearched.append(f"broker',
        'str(f"node',
        tiered=False,
        rhythm=(8, 10),
    ),
)
