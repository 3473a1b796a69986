"""Dead letters of a topic: where each came from and why it lies here; written back to there, after a dry run."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.admin.operations.records.dead_letters import (
    Letter,
    LetterSource,
    Return,
    plan_redrive,
    read_letters,
    redrive,
)
from sprawl.admin.operations.records.record_reading import StartPosition
from sprawl.admin.times import local
from sprawl.admin.tui.listing import Row, having, header
from sprawl.admin.tui.view import Change, ClusterAccess, Plan, View, ViewContent
from sprawl.admin.tui.views.messages import MessageView, Shape, line_of

_LAST: Final = 200
"""Number of letters per partition."""
_NAMED: Final = 20
_ALL: Final = "all"
_WHICH: Final = "Which ones: words that must be in them, as behind /, or all"


class LettersView(View):
    name = "letters"
    every = 5.0
    follows = True
    empty = "no dead letters"
    columns = header("(TIME)", "AT", "CAME FROM", "(BY)", "(TRIES>)", "WHY")

    def __init__(self, topic: str) -> None:
        self._topic = topic
        self._letters: dict[str, Letter] = {}
        self.title = f"dead letters in {topic}"
        self.command = f"topic letters {topic} --limit {_LAST}"

    async def look(self, access: ClusterAccess) -> ViewContent:
        found = await read_letters(access.session, self._topic, StartPosition(tail=_LAST))
        self._letters = {each.id: each for each in sorted(found, key=lambda each: each.record.timestamp)}
        return ViewContent(tuple(map(_row, self._letters.values())))

    def open(self, row: Row) -> View:
        letter = self._letters[row.key]
        return MessageView(letter.part, letter.record, Shape.JSON)

    def changes(self) -> Sequence[Change]:
        return (Change("R", "redrive", self._redrive, _WHICH, lambda row: str(row.cells[1])),)

    async def _redrive(self, access: ClusterAccess, row: Row, answer: str) -> Plan:
        letters = self._letters
        chosen = [each for each in letters.values() if _place(each) == answer] or [
            letters[row.key] for row in having(map(_row, letters.values()), "" if answer == _ALL else answer)
        ]
        if not chosen:
            raise ValueError(f"no letter here has {answer!r}")
        returns = await plan_redrive(LetterSource(access.session), chosen)
        able = [each for each in returns if each.line is not None]
        if not able:
            raise ValueError(returns[0].problem)
        topics = ", ".join(sorted({each.into for each in able}))
        return Plan(
            f"Write {len(able)} of {len(returns)} letters into {topics} again?",
            ["All groups that read these topics get them again. The dead letters stay here.", *map(_line, returns)],
            _command(self._topic, chosen),
            lambda access: redrive(access.session, able),
            f"{len(able)} were written into {topics}",
        )


def _row(letter: Letter) -> Row:
    why = letter.why or line_of(letter.record.value, Shape.TEXT)
    return Row(
        letter.id,
        (local(letter.record.timestamp), _place(letter), letter.came_from, letter.who or None, letter.tries, why),
    )


def _line(each: Return) -> str:
    return f"{_place(each.letter)}: {each.problem or f'from {each.letter.came_from} into {each.into}'}"


def _command(topic: str, letters: Sequence[Letter]) -> str:
    places = [_place(each) for each in letters]
    some = " ".join(places[:_NAMED]) + (f" ... {places[-1]}" if len(places) > _NAMED else "")
    return f"topic redrive {topic} {some} --yes"


def _place(letter: Letter) -> str:
    return f"{letter.part[1]}@{letter.record.offset}"
