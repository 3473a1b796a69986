"""docs/configuration.md: every setting, from the definitions in sprawl/base/config/."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import groupby
from typing import Final

from sprawl.base.config.broker import BROKER_DEFINITIONS
from sprawl.base.config.definitions import Definition, text_of
from sprawl.base.config.groups import GROUP_DEFINITIONS
from sprawl.base.config.ignored_settings import inert_definitions
from sprawl.base.config.telemetry import CLIENT_METRICS_DEFINITIONS
from sprawl.base.config.topics import TOPIC_DEFINITIONS
from sprawl.cluster.metadata.link_settings import LINK_DEFINITIONS

_FOREVER: Final = str(2**63 - 1)

_INTRODUCTION: Final = """\
# Settings

<!-- Written by `make docs` from the definitions in sprawl/base/config/. Do not edit. -->

Settings have the same names and meanings as in Kafka, except that those with the prefix `sprawl.` exist only in Sprawl.
If a setting is defined in several places, the first of these sources takes precedence:

1. Dynamic settings, changed at runtime for one broker or for all (`sprawl-admin config alter broker`,
   `kafka-configs --alter --entity-type brokers`). The tables below mark them as *Dynamic*.
2. The command line: `--data-dir`, `--listeners`, `--http`, `--node-id`, `--seeds`, `--insecure`, and `--set key=value`.
3. Environment variables: `SPRAWL_*`, `KAFKA_*` and `KAFKA_CFG_*`. For example, `KAFKA_LOG_RETENTION_MS` sets
   `log.retention.ms`, `SPRAWL_DURABILITY` sets `sprawl.durability`, and `SPRAWL_NODE_ID` sets `node.id`. Write two
   underscores for an underscore in the key, and three for a dash.
4. The `--config` file: either `sprawl.toml` (with keys at the top level or in a `[broker]` table), or a Java properties
   file such as Kafka's `server.properties`. It may be UTF-8, UTF-16 with a byte-order mark, or Latin-1 for properties.
5. The defaults below.

**Validation.** At startup, a broker logs one warning that lists all unknown or ineffective settings, with the reasons.
`sprawl config check FILE` lists all errors in a file without starting a broker. Add `--insecure` if the broker runs
with that option. `sprawl config show` shows the source of each value.

**Secrets.** A value can reference a secret, as with Kafka's config providers: `${env:NAME}` reads an environment
variable, `${file:PATH:KEY}` a key in a properties file, and `${directory:DIR:FILE}` the contents of a file. References
are resolved at startup.

**Quotes.** The broker rejects a value in quotes, because Kafka's files treat the quotes as part of the value.

**Listeners.** Other hosts can use a listener only if it has both encryption and authentication, or if the broker runs
with `--insecure` (see [security](security.md)). As in Kafka, a listener without a host, such as `PLAINTEXT://:9092`,
advertises the system's hostname.

Some defaults [differ from Kafka's](differences.md#defaults).
"""
_WITHOUT_EFFECT: Final = """\
## Kafka's broker settings without effect

These settings are accepted so that an existing Kafka configuration works unchanged. You can also change them at
runtime, and the broker logs that the change has no effect. Only changes to unsupported TLS and SASL settings are
rejected.

The broker also accepts unknown setting names, because Kafka allows them for plugins. DescribeConfigs hides their
values.
"""


def page() -> str:
    sections = [
        _INTRODUCTION,
        "## Topic settings\n\nThese apply per topic. The last column lists the broker defaults by precedence.\n",
        _table(TOPIC_DEFINITIONS, "Broker setting"),
        "## Broker settings\n\nTopic defaults whose names end in `.minutes` or `.hours` use that unit instead of ms.\n",
        _table({name: one for name, one in BROKER_DEFINITIONS.items() if one.acts}),
        "## Group settings\n\nThese apply per group, and override the corresponding broker settings.\n",
        _table({name: one for name, one in GROUP_DEFINITIONS.items() if not one.internal}),
        "## Client metrics subscriptions\n\nThese configure [client telemetry](monitoring.md#client-telemetry).\n",
        _table(CLIENT_METRICS_DEFINITIONS),
        "## Link settings\n\nConfigure a [link](how-to/from-kafka.md) with `sprawl-admin link create` or `alter`.\n",
        _table(LINK_DEFINITIONS),
        _WITHOUT_EFFECT,
        *_reasons([*BROKER_DEFINITIONS.values(), *inert_definitions().values()]),
    ]
    return "\n".join(sections)


def _table(definitions: Mapping[str, Definition], synonyms: str = "") -> str:
    head = ["Key", "Values", "Default", "Description", *([synonyms] if synonyms else [])]
    rows = [head, ["---"] * len(head)]
    rows += [[*_row(one), *([_synonyms(one)] if synonyms else [])] for one in definitions.values()]
    return "\n".join("| " + " | ".join(row) + " |" for row in rows) + "\n"


def _row(one: Definition) -> list[str]:
    meaning = f"{one.doc} *No effect yet: {one.inert}.*" if one.inert else one.doc
    if one.dynamic:
        meaning += " *Dynamic.*"
    values = one.type.name.lower()
    if one.allowed:
        values = one.allowed.words if values == "string" else f"{values}, {one.allowed.words}"
    return [f"`{one.name}`", values, _default(one), meaning.replace("|", "\\|")]


def _default(one: Definition) -> str:
    text = text_of(one.default)
    if text is None:
        return "not set"
    if text == _FOREVER:
        return "no limit"
    return f"`{text}`" if text else "empty"


def _synonyms(one: Definition) -> str:
    return ", ".join(f"`{synonym.name}`" for synonym in one.synonyms)


def _reasons(definitions: Iterable[Definition]) -> Iterator[str]:
    inert = sorted((one for one in definitions if one.inert and not one.internal), key=lambda one: one.inert)
    for reason, group in groupby(inert, key=lambda one: one.inert):
        names = ", ".join(f"`{name}`" for name in sorted(one.name for one in group))
        yield f"**{reason[0].upper()}{reason[1:]}**: {names}.\n"
