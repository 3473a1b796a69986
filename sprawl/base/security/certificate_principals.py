"""Principals from client certificates: the subject as Java writes it, and `ssl.principal.mapping.rules`.

The rules are Kafka's: `RULE:pattern/replacement/[LU]` or `DEFAULT`, tried in order. A pattern must match the whole
subject. Patterns and replacements follow Java's syntax (`$1`, `(?<name>...)`).
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from cryptography import x509
from cryptography.x509.oid import NameOID

from sprawl.base.security.key_stores import UNREADABLE
from sprawl_protocol.text import InvalidFieldError, check_text

_RULE: Final = re.compile(
    r"(?P<default>DEFAULT)|RULE:(?P<pattern>(?:\\.|[^\\/])*)/(?P<replacement>(?:\\.|[^\\/])*)/(?P<case>[LU]?)"
)
_SEPARATOR: Final = re.compile(r"\s*(?:,\s*|$)")
_JAVA_GROUP: Final = re.compile(r"(?<!\\)\(\?<(?=[A-Za-z])")
_JAVA_REPLACEMENT: Final = re.compile(
    r"\\(?P<literal>.)|\$(?:(?P<number>[0-9]+)|\{(?P<name>[A-Za-z][A-Za-z0-9]*)\})", re.S
)
_KEYWORDS: Final = {
    NameOID.COMMON_NAME: "CN",
    NameOID.COUNTRY_NAME: "C",
    NameOID.LOCALITY_NAME: "L",
    NameOID.STATE_OR_PROVINCE_NAME: "ST",
    NameOID.ORGANIZATION_NAME: "O",
    NameOID.ORGANIZATIONAL_UNIT_NAME: "OU",
    NameOID.STREET_ADDRESS: "STREET",
    NameOID.DOMAIN_COMPONENT: "DC",
    NameOID.USER_ID: "UID",
}
"""The attributes that RFC 2253 names. Others are written as their number and the hexadecimal value."""
_ESCAPED: Final = re.compile(r'([,=+<>#;"\\])')
_OUTER_BLANKS: Final = re.compile(r"^[ \r]+|[ \r]+$")


class PrincipalRefused(Exception):
    """The certificate maps to no principal, because it is unreadable or no mapping rule matches."""


@dataclass(frozen=True, slots=True)
class _MappingRule:
    pattern: re.Pattern[str]
    replacement: str
    case: Callable[[str], str]

    def apply(self, subject: str) -> str | None:
        if self.pattern.fullmatch(subject) is None:
            return None
        return self.case(self.pattern.sub(lambda match: _expanded(self.replacement, match), subject))


class PrincipalMapping:
    def __init__(self, rules: str) -> None:
        """Parses `ssl.principal.mapping.rules`. Raises `ValueError` if a rule is invalid."""
        self._rules: list[_MappingRule | None] = []
        """None stands for DEFAULT."""
        text = rules.strip()
        at = 0
        while at < len(text):
            match = _RULE.match(text, at)
            end = at if match is None else match.end()
            separator = _SEPARATOR.match(text, end)
            if separator is None:
                raise ValueError(f"{text[at:]!r} is not a rule: write RULE:pattern/replacement/ or DEFAULT")
            if match is not None:
                self._rules.append(None if match["default"] else _rule_of(match))
            at = separator.end()

    def name_of(self, subject: str) -> str:
        """Returns the user name for a subject. Raises `PrincipalRefused`."""
        for rule in self._rules:
            name = subject if rule is None else rule.apply(subject)
            if name is None:
                continue
            try:
                check_text(f"User:{name}", "the user name of the certificate")
            except InvalidFieldError as problem:
                raise PrincipalRefused(str(problem)) from None
            return name
        raise PrincipalRefused(f"no rule of ssl.principal.mapping.rules matches the certificate of {subject!r}")


def subject_of(certificate: bytes) -> str:
    """Returns the subject of a DER certificate, most specific part first (RFC 2253), with Java's escapes.

    Raises `PrincipalRefused`, because OpenSSL verifies certificates that `cryptography` does not read.
    """
    try:
        subject = x509.load_der_x509_certificate(certificate).subject
    except UNREADABLE as problem:
        raise PrincipalRefused(f"the certificate cannot be read: {problem}") from None
    return ",".join("+".join(map(_attribute, part)) for part in reversed(subject.rdns))


def _attribute(attribute: x509.NameAttribute[str | bytes]) -> str:
    keyword = _KEYWORDS.get(attribute.oid)
    if keyword is None or isinstance(attribute.value, bytes):
        return f"{keyword or attribute.oid.dotted_string}=#{_encoded_value(attribute).hex()}"
    value = _ESCAPED.sub(r"\\\1", attribute.value).replace("\0", "\\00")
    return f"{keyword}={_OUTER_BLANKS.sub(lambda match: ''.join(f'{chr(92)}{each}' for each in match[0]), value)}"


def _encoded_value(attribute: x509.NameAttribute[str | bytes]) -> bytes:
    """Returns the DER encoding of the value: in a name, it follows the object identifier."""
    inner = x509.Name([attribute]).public_bytes()
    for _ in range(3):  # the name, its only part, the pair of identifier and value
        inner = _content(inner)[0]
    return _content(inner)[1]


def _content(encoded: bytes) -> tuple[bytes, bytes]:
    """Returns the content of the first DER value, and the remaining bytes."""
    size, start = encoded[1], 2
    if size & 0x80:
        start += size & 0x7F
        size = int.from_bytes(encoded[2:start], "big")
    return encoded[start : start + size], encoded[start + size :]


def _rule_of(match: re.Match[str]) -> _MappingRule:
    case: Callable[[str], str] = {"L": str.lower, "U": str.upper}.get(match["case"], str)
    try:
        pattern = re.compile(_JAVA_GROUP.sub("(?P<", match["pattern"]))
    except re.error as problem:
        raise ValueError(f"the pattern {match['pattern']!r} is invalid: {problem}") from None
    unknown = {each["name"] for each in _JAVA_REPLACEMENT.finditer(match["replacement"])} - {None, *pattern.groupindex}
    if unknown:
        raise ValueError(
            f"the replacement {match['replacement']!r} refers to a group that its pattern lacks: {unknown.pop()}"
        )
    return _MappingRule(pattern, match["replacement"], case)


def _expanded(replacement: str, match: re.Match[str]) -> str:
    """Fills in the groups of a match. A group that the pattern does not have stays as it is written."""

    def value(reference: re.Match[str]) -> str:
        if reference["literal"] is not None:
            return reference["literal"]
        if reference["name"] is not None:
            return match[reference["name"]] or ""
        digits = reference["number"]
        for end in range(len(digits), 0, -1):
            if int(digits[:end]) <= match.re.groups:
                return (match[int(digits[:end])] or "") + digits[end:]
        return reference[0]

    return _JAVA_REPLACEMENT.sub(value, replacement)
