"""Declares what an optional feature adds to the broker and to `sprawl-admin`.

A manifest refers to code by name, such as `sprawl.features.sql.routes:SqlRoutes`, so that each program imports only
the parts that it needs. `sprawl/server/features.py` lists the installed features.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum


class HelpSection(Enum):
    """The headings under which `sprawl-admin --help` lists commands, in order."""

    EVERYDAY = "Everyday"
    MONITORING = "Monitoring and troubleshooting"
    CLUSTER = "Cluster operations"
    DATA = "Data and integration"
    SECURITY = "Security and quotas"
    SETUP = "Client setup"


@dataclass(frozen=True, slots=True)
class CommandEntry:
    """A top-level command of `sprawl-admin`. Its module declares it, or its verbs, in a `CommandSet` named `app`."""

    name: str
    module: str
    section: HelpSection
    summary: str
    has_verbs: bool = True


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class FeatureManifest:
    wiring: str
    """The `OptionalFeature` class, which connects the feature to a broker and registers its metrics."""
    requires: tuple[str, ...] = ()
    """Packages of other features. The feature is disabled unless they are installed too."""
    routes: tuple[str, ...] = ()
    """`HttpRoutes` classes."""
    http_services: tuple[str, ...] = ()
    """`HttpService` classes, which serve another protocol on the HTTP listener."""
    alerts: str | None = None
    """The module with the alert rules. Their conditions receive the `wiring` object."""
    commands: tuple[CommandEntry, ...] = ()
    verbs: Mapping[str, str] = field(default_factory=dict)
    """Modules that add verbs to commands of the core, by command."""
    file_checks: Mapping[str, str] = field(default_factory=dict)
    """Functions with which `sprawl check` validates the file that a setting refers to, by setting."""
