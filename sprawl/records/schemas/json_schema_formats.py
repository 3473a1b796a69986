"""Checks texts against the keyword `format` of JSON Schema. Formats without an entry here allow any text.

The checks of the library `jsonschema` depend on which other packages are installed, so nodes could disagree.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import date
from ipaddress import IPv4Address, IPv6Address
from typing import Final

_DATE: Final = re.compile(r"([0-9]{4})-([0-9]{2})-([0-9]{2})")
_TIME: Final = r"(?:[01]\d|2[0-3]):[0-5]\d:(?:[0-5]\d|60)(?:\.\d++)?(?:[Zz]|[+-](?:[01]\d|2[0-3]):[0-5]\d)?"
"""As in RFC 3339, but the zone may be missing, because Pydantic and Jackson write local times under these formats."""
_AMOUNT: Final = r"(?:-?\d++(?:[.,]\d++)?{})?"
_DURATION: Final = rf"-?P(?=.){''.join(map(_AMOUNT.format, 'YMWD'))}(?:T(?=.){''.join(map(_AMOUNT.format, 'HMS'))})?"
_SCHEME: Final = r"[A-Za-z][A-Za-z0-9+.-]*+:"
_BEYOND_ASCII: Final = "\xa0-\U0010ffff"
_POINTER: Final = r"(?:/(?:[^~]++|~[01])*+)?"


def _host(letters: str = "") -> str:
    """Returns the pattern for a host name. `letters` are allowed in addition to ASCII letters."""
    label = rf"(?!-)[A-Za-z0-9{letters}-]{{1,63}}+(?<!-)"
    return rf"(?=.{{1,254}}\Z){label}(?:\.{label})*+\.?"


def _reference(letters: str = "") -> str:
    return rf"(?:[\w.~:/?#\[\]@!$&'()*+,;={letters}-]++|%[0-9A-Fa-f]{{2}})*+"


def _matching(pattern: str) -> Callable[[str], object]:
    return re.compile(pattern, re.ASCII).fullmatch


_ATOM: Final = rf"[\w!#$%&'*+/=?^`{{|}}~{_BEYOND_ASCII}-]++"
_is_email: Final = _matching(rf'(?:{_ATOM}(?:\.{_ATOM})*+|"(?:[^"\\]|\\.)*+")@(?:{_host(_BEYOND_ASCII)}|\[[\w:.]++\])')
_is_time: Final = _matching(_TIME)


def _is_date(text: str) -> object:
    """Checks the format of a date. Raises `ValueError` for a day that the month does not have."""
    parts = _DATE.fullmatch(text)
    return parts and date(int(parts[1]) or 2000, int(parts[2]), int(parts[3]))  # year 0 is a leap year, too


_CHECKS: Final[dict[str, Callable[[str], object]]] = {
    "date": _is_date,
    "time": _is_time,
    "date-time": lambda text: _is_date(text[:10]) and text[10:11] in ("T", "t", " ") and _is_time(text[11:]),
    "duration": _matching(_DURATION),
    "email": _is_email,
    "idn-email": _is_email,
    "hostname": _matching(_host()),
    "idn-hostname": _matching(_host(_BEYOND_ASCII)),
    "ipv4": IPv4Address,
    "ipv6": IPv6Address,
    "uri": _matching(_SCHEME + _reference()),
    "uri-reference": _matching(_reference()),
    "iri": _matching(_SCHEME + _reference(_BEYOND_ASCII)),
    "iri-reference": _matching(_reference(_BEYOND_ASCII)),
    "uuid": _matching(r"[0-9A-Fa-f]{8}(?:-[0-9A-Fa-f]{4}){3}-[0-9A-Fa-f]{12}"),
    "json-pointer": _matching(_POINTER),
    "relative-json-pointer": _matching(rf"(?:0|[1-9]\d*+)(?:#|{_POINTER})"),
}
"""Each check returns a false value, or raises `ValueError`, for a wrong text."""


def has_format(text: str, name: str) -> bool:
    try:
        return name not in _CHECKS or bool(_CHECKS[name](text))
    except ValueError:
        return False
