"""JAAS files and settings. The generators also serve the comparison with Java's parsers."""

from __future__ import annotations

from random import Random
from typing import Final

from sprawl.base.config.jaas import JaasError, format_jaas, jaas_options, parse_jaas, parse_jaas_file
from tools.fuzz.verdicts import FuzzTarget

SECTIONS: Final = ("KafkaServer", "outside.KafkaServer", "Client")
_COMMENTS: Final = ('/* KafkaServer {\n M required user_a="old"; }; **/', '// user_a="old"\n', "/ a=b\r", "/*/ */")
_SPACES: Final = (" ", " ", "\n", "\r\n", "\t", "\f", *_COMMENTS)
_WORDS: Final = ("user_a", "user_b-2.c", "password", "$x", "_", "a*", "größe", "名前", "a\xa0b")
_ESCAPES: Final = (r"\"", r"\\", r"\n", r"\a", r"\v", r"\q", r"\0", r"\101", r"\477", r"\u0041", "\\\n")
_QUOTED_PARTS: Final = (*_WORDS, *_ESCAPES, " ", "};", "//", "/*", "*/", "'", "=", "#", "7", "@", "🔑")


def entry_tokens(rng: Random) -> list[str]:
    tokens = [rng.choice(("a.PlainLoginModule", '"b.M"')), rng.choice(("required", "Optional", '"SUFFICIENT"'))]
    for _ in range(rng.randrange(4)):
        tokens += [_string(rng), "=", _string(rng)]
    return [*tokens, ";"]


def file_tokens(rng: Random) -> list[str]:
    tokens = []
    for name in rng.sample(SECTIONS, rng.randint(1, len(SECTIONS))):
        entries = [token for _ in range(rng.randrange(3)) for token in entry_tokens(rng)]
        tokens += [rng.choice((name, f'"{name}"')), "{", *entries, "}", ";"]
    return tokens


def join_tokens(rng: Random, tokens: list[str]) -> str:
    """Separates the tokens by random whitespace and comments."""
    return "".join(token + rng.choice(("", *_SPACES) if token in "{}=;" else _SPACES) for token in tokens)


def _string(rng: Random) -> str:
    quoted = "".join(rng.choices(_QUOTED_PARTS, k=rng.randrange(5)))
    return rng.choice((rng.choice(_WORDS), f'"{quoted}"'))


def _read_file(data: bytes) -> None:
    for entries in parse_jaas_file(data.decode(errors="replace"), {}).values():
        assert parse_jaas(format_jaas(entries)) == entries


def _read_setting(data: bytes) -> None:
    text = data.decode(errors="replace")
    jaas_options({"sasl.jaas.config": text})
    parse_jaas(text)


TARGETS: Final = (
    FuzzTarget("jaas-files", _read_file, (JaasError,), lambda rng: join_tokens(rng, file_tokens(rng)).encode()),
    FuzzTarget("jaas-settings", _read_setting, (JaasError,), lambda rng: join_tokens(rng, entry_tokens(rng)).encode()),
)
