"""The dead letters in a topic with their origin and error, and the action that redrives them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.admin.times import local
from sprawl.admin.tui.listing import Row, header, matching
from sprawl.admin.tui.record_text import Shape, line_of
from sprawl.admin.tui.view import Change, ClusterAccess, Plan, View, ViewContent
from sprawl.admin.tui.views.message import MessageView
from sprawl.base.contract.diagnosis import counted
from sprawl.operations.records.dead_letters import Letter, LetterSource, read_letters
from sprawl.operations.records.record_reading import StartPosition
from sprawl.operations.records.redrives import Redrive

_LAST: Final = 200
"""Number of letters per partition."""
_NAMED: Final = 20
_ALL: Final = "all"
_WHICH: Final = "Records to redrive: PARTITION@OFFSET, search words (as in the / filter), or 'all'"


class LettersView(View):
    name = "letters"
    interval = 5.0
    follows = True
    has_detail = True
    empty = "No dead letters."
    columns = header("(TIME)", "POSITION", "ORIGIN", "(CONSUMER)", "(ATTEMPTS>)", "ERROR")

    def __init__(self, topic: str) -> None:
        self._topic = topic
        self._letters: dict[str, Letter] = {}
        self.title = f"Dead letters in {topic}"
        self.command = f"topic letters {topic} --limit {_LAST}"

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        letters = await read_letters(access.session, self._topic, StartPosition(tail=_LAST))
        self._letters = {letter.id: letter for letter in sorted(letters, key=lambda letter: letter.record.timestamp)}
        return ViewContent(tuple(map(_row, self._letters.values())))

    def open(self, row: Row) -> View:
        letter: Letter = row.source
        return MessageView(letter.part, letter.record, Shape.JSON)

    def changes(self) -> Sequence[Change]:
        return (Change("R", "redrive", self._redrive, _WHICH, lambda row: str(row.cells[1])),)

    async def _redrive(self, access: ClusterAccess, row: Row, answer: str) -> Plan:
        letters = self._letters
        chosen = [letter for letter in letters.values() if _place(letter) == answer] or [
            letters[row.key] for row in matching(map(_row, letters.values()), "" if answer == _ALL else answer)
        ]
        if not chosen:
            raise ValueError(f"No dead letter matches {answer!r}.")
        redrive = Redrive(access.session, self._topic)
        await redrive.begin(execute=False)
        returns = await redrive.returns(LetterSource(access.session), chosen)
        able = [entry for entry in returns if entry.line is not None]
        if not able:
            raise ValueError(returns[0].problem)
        topics = ", ".join(sorted({entry.into for entry in able}))
        return Plan(
            f"Redrive {len(able)} of {len(returns)} dead letters to {topics}?",
            await redrive.plan([entry.row(with_reason=False) for entry in returns]),
            _command(self._topic, chosen),
            lambda access: self._send(access, [entry.letter for entry in able]),
            f"Produced {counted(len(able), 'record')} to {topics}.",
        )

    async def _send(self, access: ClusterAccess, letters: Sequence[Letter]) -> None:
        redrive = Redrive(access.session, self._topic)
        await redrive.begin(execute=True)
        await redrive.send(await redrive.returns(LetterSource(access.session), letters))


def _row(letter: Letter) -> Row:
    why = letter.why or line_of(letter.record.value, Shape.TEXT)
    return Row(
        letter.id,
        (local(letter.record.timestamp), _place(letter), letter.came_from, letter.who or None, letter.tries, why),
        source=letter,
    )


def _command(topic: str, letters: Sequence[Letter]) -> str:
    places = [_place(letter) for letter in letters]
    some = " ".join(places[:_NAMED]) + (f" ... {places[-1]}" if len(places) > _NAMED else "")
    return f"topic redrive {topic} {some} --yes"


def _place(letter: Letter) -> str:
    return f"{letter.part[1]}@{letter.record.offset}"
