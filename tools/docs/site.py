"""A hook of mkdocs: what the site shows in another way than the repository.

- Pages that mkdocs.yml does not name come into the navigation by themselves.
- The search ranks the pages for users before those on internals.
- A block of commands with remarks becomes a list that fits any width.
- Pages with diagrams load Mermaid from the site itself. The theme would load it from the internet.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from html import escape
from pathlib import Path
from typing import Any, Final

from mkdocs.utils import get_relative_url

MERMAID: Final = "site/mermaid.tiny.js"
_SEARCH_BOOSTS: Final = {"inside": 0.3}
_BLOCK: Final = re.compile(r"(?<=\n\n)(?: {4}\S.*\n)+")
_REMARK: Final = re.compile(r"^ {4}(\S.*?)(?:\s+# (.*))?$")


def on_config(config: Any) -> None:
    docs = Path(config.docs_dir)
    named = set(_pages(config.nav))
    there = sorted(path.relative_to(docs).as_posix() for path in docs.rglob("*.md"))
    sections = {title: pages for entry in config.nav for title, pages in entry.items()}
    sections["Inside"] += [page for page in there if page not in named]


def on_page_markdown(markdown: str, page: Any, **_: Any) -> str:
    if boost := _SEARCH_BOOSTS.get(page.file.src_uri.partition("/")[0]):
        page.meta["search"] = {"boost": boost}
    return _BLOCK.sub(lambda block: _listed(block[0]), markdown)


def on_post_page(output: str, page: Any, **_: Any) -> str:
    if 'class="mermaid"' not in output:
        return output
    script = f'<script src="{get_relative_url(MERMAID, page.url)}"></script>'
    return output.replace("</head>", f"{script}</head>", 1)


def _listed(block: str) -> str:
    """Returns a list of commands and remarks, if most lines of the block have a remark."""
    lines = [found for line in block.splitlines() if (found := _REMARK.match(line))]
    if sum(found[2] is not None for found in lines) * 2 <= len(lines):
        return block
    rows = (f"<dt><code>{escape(each[1])}</code></dt><dd>{_text(each[2] or '')}</dd>" for each in lines)
    return f'<dl class="commands">{"".join(rows)}</dl>\n'


def _text(remark: str) -> str:
    return re.sub(r"`([^`]+)`|(?<!\S)(--[a-z-]+)", r"<code>\1\2</code>", escape(remark))


def _pages(nav: Any) -> Iterator[str]:
    if isinstance(nav, str):
        yield nav
    elif isinstance(nav, dict):
        yield from _pages(list(nav.values()))
    else:
        for entry in nav:
            yield from _pages(entry)
