"""Keeps what is built from sources, so that several processes and later runs build it once."""

from __future__ import annotations

import fcntl
import hashlib
import shutil
from collections.abc import Callable, Iterable
from pathlib import Path


def place_of(cache: Path, sources: Iterable[Path], about: str = "") -> Path:
    """Returns the directory that `built_once` uses for these arguments. It exists only if the build is complete."""
    digest = hashlib.sha256(about.encode())
    for source in sources:
        digest.update(source.name.encode() + b"\0" + source.read_bytes())
    return cache / digest.hexdigest()[:16]


def built_once(cache: Path, sources: Iterable[Path], build: Callable[[Path], None], about: str = "") -> Path:
    """Returns a directory in `cache` that `build` has filled. Changed `sources`, or another text `about` the way to
    build them, give another directory.

    A failed `build` leaves nothing, and the next one removes a killed one's files.
    """
    place = place_of(cache, sources, about)
    if place.exists():
        return place
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / "building").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not place.exists():
            scratch = cache / "unfinished"
            if scratch.exists():
                shutil.rmtree(scratch)
            filled = scratch / "filled"
            filled.mkdir(parents=True)
            try:
                build(filled)
                filled.rename(place)
            finally:
                shutil.rmtree(scratch)
    return place
