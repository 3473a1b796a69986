"""Lists the optional features. Nothing else outside a feature's folder refers to its code."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from importlib import import_module
from typing import Final

from sprawl.base.contract.manifests import FeatureManifest

PACKAGES: Final = (
    "sprawl.intelligence",
    "sprawl.features.validation",
    "sprawl.features.tables",
    "sprawl.features.sql",
    "sprawl.features.delays",
    "sprawl.features.links",
    "sprawl.features.erasure",
    "sprawl.features.connect",
)
"""In the order in which a broker starts them. A feature follows the features that it requires."""


def manifests_of(packages: Sequence[str]) -> Iterator[FeatureManifest]:
    for package in packages:
        manifest: FeatureManifest = import_module(package).MANIFEST
        if all(required in packages for required in manifest.requires):
            yield manifest


INSTALLED_FEATURES: Final = tuple(manifests_of(PACKAGES))
