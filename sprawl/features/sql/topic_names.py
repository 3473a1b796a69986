"""Resolves a query's table names to topics."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import Final

from sprawl.features.sql.sql_text import quoted_text

_MISSING: Final = re.compile(r'(Table with name (.+) does not exist!)\nDid you mean ".*"\?')
_SHOW: Final = re.compile(r"(\s|--.*+)*+SHOW\s+(ALL\s+)?(TABLES|TOPICS)(\s|;|--.*+)*+", re.IGNORECASE)


def asks_for_topics(query: str) -> bool:
    """Returns True for `SHOW TABLES`. DuckDB knows only the topics that a query names."""
    return _SHOW.fullmatch(query) is not None


def list_of_topics(topics: Iterable[str]) -> str:
    """Returns a query for the names of topics."""
    return f"SELECT unnest([{', '.join(map(quoted_text, sorted(topics)))}]::VARCHAR[]) AS name"


def with_topics(error: str, similar: Callable[[str], str]) -> str:
    """Extends DuckDB's error about a missing table by suggesting the most similar topic.

    DuckDB itself would suggest its own tables.
    """
    return _MISSING.sub(lambda match: f"{match[1]}\n{similar(match[2])}", error)


def topic_named(name: str, topics: Iterable[str]) -> str | None:
    """Returns the topic of this name. As in SQL, the case does not matter, unless several topics differ only by it."""
    folded = name.casefold()
    matches = [topic for topic in topics if topic.casefold() == folded]
    return name if name in matches else matches[0] if len(matches) == 1 else None


def why_ambiguous(topics: Iterable[str]) -> str | None:
    """Returns the reason why one query cannot read all these topics; None if it can."""
    seen: dict[str, str] = {}
    for topic in topics:
        if (other := seen.setdefault(topic.casefold(), topic)) != topic:
            return (
                f"SQL cannot distinguish the topics {other} and {topic}, because it ignores case. Query them "
                "separately."
            )
    return None
