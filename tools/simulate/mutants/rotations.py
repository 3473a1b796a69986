"""Bugs in the change of the cluster's secret, and in the search for nodes that have moved."""

from __future__ import annotations

from functools import partial
from typing import Final

from tools.simulate.planting import Mutant

_SECRETS: Final = "sprawl.base.security.cluster_secrets:ClusterSecrets"
_FEATURE: Final = "sprawl.node.wiring.secret_feature:SecretFeature"
_SEARCH: Final = "sprawl.node.peer_addresses:PeerSearch"
_of_secret = partial(Mutant, story="secret", world={"workloads": (), "nodes": 3})
_of_addresses = partial(Mutant, story="addresses", world={"workloads": (), "nodes": 3, "way": "absent", "behind": True})
MUTANTS: Final = (
    _of_secret("secret-signs-too-early", f"{_SECRETS}.choose_signing", "[other.in_file for other in others]", "[]"),
    _of_secret(
        "secret-forgotten-too-early",
        f"{_FEATURE}._step",
        "if not self._has_joined:",
        "if True:",
        world={"workloads": (), "hasty": True},
    ),
    _of_secret(
        "old-secret-stays-connected", f"{_FEATURE}._step", "await node.listeners.end_revoked_sessions()", "pass"
    ),
    _of_secret(
        "secret-cuts-all-connections",
        f"{_FEATURE}._renew_sessions",
        "set(answers.rows())",
        "set()",
        world={"workloads": (), "nodes": 3, "crashes": 0.0},
    ),
    _of_secret(
        "links-keep-old-secret",
        "sprawl.features.links.feature:LinksFeature.resealing_records",
        "self.link_secrets().resealed(stored_link(image, name))",
        "{}",
    ),
    _of_addresses("moved-node-tells-nobody", f"{_SEARCH}.run", "has_moved or is_lasting", "False"),
    _of_addresses(
        "only-one-address-is-tried",
        f"{_SEARCH}._find",
        "len(known) < 2",
        "True",
        world={"workloads": (), "nodes": 5, "way": "absent", "behind": True},
    ),
)
