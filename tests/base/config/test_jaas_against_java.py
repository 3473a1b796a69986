"""Sprawl reads generated JAAS files as the JDK does, and generated settings as Kafka does."""

import json
import subprocess
from pathlib import Path
from random import Random

import pytest

from sprawl.base.config.jaas import JaasEntry, JaasError, jaas_options, parse_jaas, parse_jaas_file
from tools.bench.kafka_dist import obtain
from tools.fuzz.targets.jaas import SECTIONS, entry_tokens, file_tokens, join_tokens
from tools.simulate.planting import Mutant, planted

pytestmark = pytest.mark.needs("java")

COUNT = 3000
PROPERTIES = {"secret": 'a"b', "empty": ""}
ODD_TOKENS = (
    *("", ";", "=", "{", "}", "#", "/*", "12", "1a", "-a", ".a", "*a", "a@b", "a/b\n", "'single'", '"open\n'),
    *('"${secret}${/}"', '"${empty}"'),
)


def generate(make_tokens):
    """Yields texts, half of which have an odd token or a repetition."""
    for seed in range(COUNT):
        rng = Random(seed)
        tokens = make_tokens(rng)
        if seed % 20 == 0:
            tokens += make_tokens(rng)
        elif seed % 2:
            # The JDK accepts any token as a section name, even a semicolon. Sprawl reports that as an error.
            positions = [position for position, token in enumerate(tokens) if token.strip('"') not in SECTIONS]
            tokens[rng.choice(positions)] = rng.choice(ODD_TOKENS)
        yield join_tokens(rng, tokens)


def decode_entry(module, options):
    def decode(text):
        return bytes.fromhex(text).decode()

    return JaasEntry(decode(module), {decode(name): decode(value) for name, value in options})


def read_with_java(directory, texts, sections=()):
    """Returns the entries of each section by text, or None for a rejected text."""
    for number, text in enumerate(texts):
        (directory / str(number)).write_bytes(text.encode())

    kafka = obtain()
    classes = kafka.compiled(Path(__file__).with_name("ReadJaas.java"))
    properties = [f"-D{name}={value}" for name, value in PROPERTIES.items()]
    java = [kafka.java, *kafka.short_lived, *properties, "-cp", f"{kafka.classpath}:{classes}"]
    output = subprocess.check_output([*java, "ReadJaas", directory, str(len(texts)), *sections], text=True)

    results = [json.loads(line) for line in output.splitlines()]
    assert COUNT / 4 < results.count(None) < COUNT * 3 / 4
    return {
        text: result and [[decode_entry(*entry) for entry in section] for section in result]
        for text, result in zip(texts, results, strict=True)
    }


def read_file(text):
    try:
        sections = parse_jaas_file(text, PROPERTIES)
    except JaasError:
        return None
    return [sections.get(name, []) for name in SECTIONS]


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    return read_with_java(tmp_path_factory.mktemp("jaas"), list(generate(file_tokens)), SECTIONS)


def test_files_are_read_or_rejected_as_by_the_jdk(files):
    for text, expected in files.items():
        assert read_file(text) == expected, repr(text)


@pytest.mark.parametrize(
    ("function", "old", "new"),
    [
        ("_JaasParser._advance", "self._tokens.space", "_LENIENT.space"),
        ("_JaasParser.sections", "name in sections:", "False:"),
        ("_unescape", "int(octal, 8)", "int(octal)"),
    ],
)
def test_planted_bug_is_caught(files, function, old, new):
    with planted(Mutant(function, f"sprawl.base.config.jaas:{function}", old, new)):
        assert any(read_file(text) != expected for text, expected in files.items())


def test_settings_that_kafka_accepts_have_the_same_meaning(tmp_path):
    for text, expected in read_with_java(tmp_path, list(generate(entry_tokens))).items():
        if expected is not None:
            [[entry]] = expected
            assert jaas_options({"sasl.jaas.config": text}) == entry.options, repr(text)
            assert parse_jaas(text) == [entry], repr(text)
