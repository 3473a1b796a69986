"""The documents as a whole: generated pages agree with the code, links lead somewhere, each alert has its section."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from importlib import import_module
from pathlib import Path
from pkgutil import iter_modules

import pytest

from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Level,
)
from sprawl.operations import doctor
from sprawl.operations.doctor.kinds import ProblemKind, unchecked
from tools.docs import DOCS, stale
from tools.docs.alerts import RULES

USUAL_TERMS = {
    "mTLS": "security.html",
    "CDC": "how-to/cdc.html",
    "StatefulSet": "containers.html",
    "Decommission": "operations.html",
    "Disaster recovery": "disaster-recovery.html",
    "poison pill": "how-to/consumer-behind.html",
    "ZooKeeper": "differences.html",
}
TERMS_IN_HEADINGS = {
    "throughput": "performance.md",
    "p99": "performance.md",
    "failover": "cluster.md",
    "replication factor": "cluster.md",
    "authentication": "security.md",
    "disaster recovery": "disaster-recovery.md",
    "consumer lag": "how-to/consumer-behind.md",
}


def test_generated_pages_are_current() -> None:
    assert stale() == [], "run `make docs`"


@pytest.mark.long
def test_the_site_builds_without_a_dead_link(tmp_path: Path) -> None:
    pytest.importorskip("material")
    done = subprocess.run(
        [sys.executable, "-m", "mkdocs", "build", "--strict", "--site-dir", str(tmp_path)],
        cwd=DOCS.parent,
        env={**os.environ, "NO_MKDOCS_2_WARNING": "1"},
        capture_output=True,
        text=True,
        timeout=110,
    )
    assert done.returncode == 0, done.stderr
    diagrams = (tmp_path / "architecture.html").read_text()
    assert '<pre class="mermaid">' in diagrams
    assert '<script src="site/mermaid.tiny.js">' in diagrams, "the theme would load it from the internet"
    assert (tmp_path / "site" / "mermaid.tiny.js").exists()
    assert "<dt><code>sprawl-admin cluster doctor</code></dt>" in (tmp_path / "admin.html").read_text()
    sections = json.loads((tmp_path / "search" / "search_index.json").read_text())["docs"]
    for term, page in USUAL_TERMS.items():
        texts = (f"{part['title']} {part['text']}" for part in sections if part["location"].startswith(page))
        assert any(term in text for text in texts), f"a search for {term} does not find {page}"


@pytest.mark.parametrize(("term", "page"), TERMS_IN_HEADINGS.items())
def test_a_common_search_term_is_in_a_heading_of_its_page(term: str, page: str) -> None:
    """The site's search ranks a match in a heading far above any number of matches in the text."""
    headings = re.findall(r"^#+ (.+)$", (DOCS / page).read_text("utf-8"), re.MULTILINE)
    assert any(term in heading.lower() for heading in headings)


def test_the_manual_says_what_to_do_about_each_alert() -> None:
    text = (DOCS / "alerts.md").read_text()
    assert [name for name in RULES if f"\n### {name}\n" not in text] == []


def pages_of_the_doctor() -> set[str]:
    modules = [import_module(module.name) for module in iter_modules(doctor.__path__, f"{doctor.__name__}.")]
    kinds = [kind for module in modules for kind in vars(module).values() if isinstance(kind, ProblemKind)]
    return {f"docs/{kind.page}" for kind in (*kinds, unchecked(DoctorCheck.LAG)) if kind.level is not Level.OK}


@pytest.mark.parametrize("place", sorted(pages_of_the_doctor()))
def test_doctor_links_to_existing_manual_sections(place: str) -> None:
    page, _, anchor = place.partition("#")
    text = (DOCS.parent / page).read_text("utf-8")
    headings = re.findall(r'^(?:<a id="(.+)"></a>\n\n)?#+ (.+)$', text, re.MULTILINE)
    assert anchor in [id_ or re.sub(r"[^\w -]", "", title).lower().replace(" ", "-") for id_, title in headings]
