"""Tells how a trace file spells its table: separator, columns, decimal mark, and the form of its times.

In: the file's first lines. Out: a `TraceForm` that reads each row, or a `FormError` where the file can be read in two
ways: whether 03/04/2026 is in March or in April is not guessed.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import lru_cache, partial
from itertools import islice, product
from typing import Final

COLUMNS: Final = ("series", "timestamp", "count")
_MAX_EXAMINED: Final = 20_000
"""Lines."""
_HEAD: Final = 50
"""Lines among which the header is looked for."""
_TRIED: Final = 300
"""Different times on which each form is tried."""
_SEPARATORS: Final = (",", ";", "\t", "|")

_SPACES: Final = re.compile(r"[\s'\u2019]")
_DIGITS: Final = re.compile(r"-?[\d.,]*\d")
_DECIMAL_COMMA: Final = re.compile(r"\.\d{3},|^-?0,|,(\d{1,2}|\d{4,})$")
_DECIMAL_POINT: Final = re.compile(r",\d{3}\.|^-?0\.|\.(\d{1,2}|\d{4,})$")
_EXAMPLE: Final = "write 2026-01-31T12:05Z"

_CLEAR_DAYS: Final = (
    "%d.%m.%Y",
    "%Y/%m/%d",
    "%Y.%m.%d",
    "%d-%b-%Y",
    "%d %b %Y",
    "%b %d, %Y",
    "%b %d %Y",
    "%a, %d %b %Y",
)
_DAY_FIRST: Final = ("%d/%m/%Y", "%d-%m-%Y")
_MONTH_FIRST: Final = ("%m/%d/%Y", "%m-%d-%Y")
_CLOCKS: Final = ("%H:%M:%S", "%H:%M", "%H:%M:%S.%f", "%I:%M:%S %p", "%I:%M %p")
_COMPACT: Final = {12: "%Y%m%d%H%M", 14: "%Y%m%d%H%M%S"}
"""Formats by length. Seconds since 1970 and milliseconds since 2001 have other lengths."""
_UTC: Final = re.compile(r"\s*(UTC|GMT)$")
_SERIALS: Final = (20_000, 80_000)
"""Spreadsheets count days since 1899-12-30: these are in the years 1954 to 2119."""
_SERIAL_OF_1970: Final = 25_569

Number = Callable[[str], float]
"""Raises `ValueError`."""


class FormError(ValueError):
    """The file can be read in two ways, or in none; says what to write instead."""


@dataclass(frozen=True, slots=True)
class TraceForm:
    separator: str
    places: tuple[int, int, int]
    """Columns of series, timestamp and count."""
    header: int
    """Number of rows before the first one with data."""
    seconds: Number
    count: Number

    def point(self, row: Sequence[str]) -> tuple[str, float, float]:
        """Series, seconds since 1970, count. Raises `ValueError`, `IndexError`."""
        series, timestamp, count = self.places
        return row[series].strip(), self.seconds(row[timestamp].strip()), self.count(row[count].strip())


def form_of(lines: Iterable[str]) -> TraceForm:
    """Raises `FormError`, `csv.Error`."""
    looked_at = list(islice(lines, _MAX_EXAMINED))
    separator, places, header = _table(looked_at[:_HEAD])
    rows = islice(csv.reader(looked_at, delimiter=separator), header, None)
    cells = [(row[places[1]].strip(), row[places[2]].strip()) for row in rows if len(row) > max(places)]
    if not cells:
        raise FormError("it has no rows")
    times, counts = (list(dict.fromkeys(column)) for column in zip(*cells, strict=True))
    return TraceForm(separator, places, header, _times(times, separator), _numbers(counts, separator))


def _table(lines: list[str]) -> tuple[str, tuple[int, int, int], int]:
    """Separator, places of the columns, rows up to the header and with it."""
    for separator in _SEPARATORS:
        for number, row in enumerate(csv.reader(lines, delimiter=separator), 1):
            names = [name.strip().lower() for name in row]
            if set(COLUMNS) <= set(names):
                series, timestamp, count = map(names.index, COLUMNS)
                return separator, (series, timestamp, count), number
    widths = {each: sum(len(row) >= len(COLUMNS) for row in csv.reader(lines, delimiter=each)) for each in _SEPARATORS}
    separator = max(widths, key=lambda each: widths[each])
    if not widths[separator]:
        raise FormError("it has no columns series, timestamp and count")
    return separator, (0, 1, 2), 0


def _numbers(texts: Iterable[str], separator: str) -> Number:
    """Reads numbers with a decimal point or comma, and with any separator of thousands."""
    spaced = [text for text in texts if _DIGITS.fullmatch(_SPACES.sub("", text))]
    plain = [_SPACES.sub("", text) for text in spaced]
    commas = [text for text in plain if _DECIMAL_COMMA.search(text)]
    points = [text for text in plain if _DECIMAL_POINT.search(text)]
    either = [text for text in plain if "," in text or (separator != "," and "." in text)]
    if commas and points:
        raise FormError(f"{commas[0]} and {points[0]} have different decimal marks")
    if either and not commas and not points:
        raise FormError(f"{either[0]} may have thousands or decimals: write no marks between thousands")
    if spaced == plain and not any("," in text for text in plain) and not commas:
        return float
    return partial(_number, thousands="." if commas else ",", decimal="," if commas else ".")


def _number(text: str, *, thousands: str, decimal: str) -> float:
    return float(_SPACES.sub("", text).replace(thousands, "").replace(decimal, "."))


def _times(texts: list[str], separator: str) -> Number:
    """The form in which most of them can be read."""
    tried = texts[:: len(texts) // _TRIED + 1]
    digits = [text for text in texts if _DIGITS.fullmatch(text)]
    if 2 * len(digits) > len(texts):
        if (compact := _COMPACT.get(len(digits[0]))) and _fit(_by(compact), digits) == len(digits):
            return _by(compact)
        number = _numbers(digits, separator)
        days = [number(text) for text in digits]
        serials = all(_SERIALS[0] < day < _SERIALS[1] for day in days) and any(day % 1 for day in days)
        return partial(_since_1899, number=number) if serials else number
    if 2 * _fit(_iso, tried) > len(tried):
        return lru_cache(maxsize=100_000)(_iso)
    forms = [*product((*_CLEAR_DAYS, *_DAY_FIRST, *_MONTH_FIRST), _CLOCKS)]
    day, clock = max(forms, key=lambda form: _fit(_by(" ".join(form)), tried))
    if not _fit(_by(f"{day} {clock}"), tried):
        raise FormError(f"{texts[0]!r} is no time that is known: {_EXAMPLE}")
    if day in (*_DAY_FIRST, *_MONTH_FIRST):
        place = (*_DAY_FIRST, *_MONTH_FIRST).index(day) % len(_DAY_FIRST)
        first, second = (_fit(_by(f"{each[place]} {clock}"), texts) for each in (_DAY_FIRST, _MONTH_FIRST))
        if first == second:
            raise FormError(f"{texts[0]} may begin with the day or with the month: {_EXAMPLE}")
        day = (_DAY_FIRST if first > second else _MONTH_FIRST)[place]
    return lru_cache(maxsize=100_000)(_by(f"{day} {clock}"))


def _fit(reader: Number, texts: Iterable[str]) -> int:
    """Returns the number of texts that a reader can parse."""
    found = 0
    for text in texts:
        try:
            reader(text)
        except ValueError:
            continue
        found += 1
    return found


def _since_1899(text: str, *, number: Number) -> float:
    return round((number(text) - _SERIAL_OF_1970) * 86_400, 1)


def _iso(text: str) -> float:
    moment = datetime.fromisoformat(_UTC.sub("Z", text))
    return (moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp()


def _by(form: str) -> Number:
    return lambda text: datetime.strptime(_UTC.sub("", text), form).replace(tzinfo=UTC).timestamp()
