"""The pages of docs/ that follow from the code: `python -m tools.docs` writes them; `--check` says what is stale."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from tools.docs import alerts, commands, http_routes, protocol, settings
from tools.evidence import page as evidence

DOCS: Final = Path(__file__).parents[2] / "docs"


def pages() -> dict[Path, str]:
    written = {"configuration": settings, "protocol": protocol, "commands": commands, "http-routes": http_routes}
    written |= {"alerts": alerts, "evidence": evidence}
    rules = {DOCS.parent / "deploy/prometheus/rules.yaml": alerts.prometheus_rules()}
    return rules | {DOCS / f"{name}.md": module.page() for name, module in written.items()}


def stale() -> list[Path]:
    """Pages that are not what the code says."""
    return [path for path, text in pages().items() if not path.exists() or path.read_text("utf-8") != text]
