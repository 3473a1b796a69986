"""Serves the web console's files, and the index page of the HTTP port.

File paths contain a hash of all files, so browsers cache them indefinitely and fetch new ones after an upgrade. All
links are relative, so that a proxy can serve the console under any path.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from functools import partial
from posixpath import dirname
from typing import Final

from sprawl.base.reporting.http import HttpPage, Pages
from sprawl.base.runtime import FileSystem

PATH: Final = "/console/"
_INDEX: Final = "index.html"
_START: Final = "start.html"
_TYPES: Final = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".md": "text/markdown; charset=utf-8",
    ".mjs": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
    ".LICENSE": "text/plain; charset=utf-8",
}
_POLICY: Final = "; ".join(
    (
        "default-src 'none'",
        "script-src 'self'",
        "style-src 'self'",
        "img-src 'self'",
        "connect-src 'self'",
        "base-uri 'none'",
        "form-action 'none'",
        "frame-ancestors 'none'",
        "require-trusted-types-for 'script'",
        "trusted-types 'none'",
    )
)
_HEADERS: Final = (
    ("Content-Security-Policy", _POLICY),
    ("Cross-Origin-Opener-Policy", "same-origin"),
    ("Cross-Origin-Resource-Policy", "same-origin"),
    ("Referrer-Policy", "no-referrer"),
    ("X-Content-Type-Options", "nosniff"),
)
_KEPT: Final = ("Cache-Control", "public, max-age=31536000, immutable")
_ASKED_AGAIN: Final = ("Cache-Control", "no-cache")


def console_pages(files: FileSystem) -> Pages:
    """Reads all files: about 200 KB."""
    found = dict(_contents(files, f"{dirname(__file__)}/static"))
    digest = hashlib.sha256()
    for name, data in sorted(found.items()):
        digest.update(name.encode() + b"\0" + data)
    base = f"{PATH}{digest.hexdigest()[:12]}/"
    pages = {f"{base}{name}": _page(name, data, _KEPT) for name, data in found.items() if not name.endswith(".html")}
    for path, name in (("/", _START), (PATH, _INDEX)):
        pages[path] = _page(name, found[name].replace(b"{base}", base.removeprefix(path).encode()), _ASKED_AGAIN)
    pages[PATH.rstrip("/")] = _moved_to(PATH.lstrip("/"))
    return {path: partial(_same, page) for path, page in pages.items()}


def with_prefix(pages: Pages, prefix: str) -> Pages:
    """Returns the pages under their own paths and under `prefix`, for proxies that pass the prefix on."""
    if not prefix:
        return pages
    prefixed = {prefix + path: page for path, page in pages.items()}
    return {prefix: partial(_moved_to, f"{prefix}/"), **prefixed, **pages}


def _moved_to(location: str) -> HttpPage:
    return HttpPage(308, _TYPES[".html"], b"", (("Location", location),))


def _contents(files: FileSystem, directory: str, prefix: str = "") -> Iterator[tuple[str, bytes]]:
    for name in files.list(directory):
        if "." not in name:
            yield from _contents(files, f"{directory}/{name}", f"{prefix}{name}/")
        elif f".{name.rpartition('.')[2]}" in _TYPES:
            yield f"{prefix}{name}", files.read_bytes(f"{directory}/{name}")


def _page(name: str, data: bytes, caching: tuple[str, str]) -> HttpPage:
    return HttpPage(200, _TYPES[f".{name.rpartition('.')[2]}"], data, (*_HEADERS, caching))


def _same(page: HttpPage) -> HttpPage:
    return page
