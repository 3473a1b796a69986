"""Reads the list of released names."""

from __future__ import annotations

from pathlib import Path

Names = dict[str, set[str]]


def released(*kinds: str) -> Names:
    lines = Path(__file__).with_name("released_names.txt").read_text().splitlines()
    return {
        name: set(words.split())
        for name, _, words in (line.partition(": ") for line in lines)
        if name.startswith(kinds)
    }
