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

Settings have the same names and meanings as in Kafka. Those with the prefix `sprawl.` exist only in Sprawl. If a
setting has several values, the first of these sources applies:

1. dynamic settings that you changed while brokers run, for one broker or for all (`sprawl-admin config alter broker`,
   `kafka-configs --alter --entity-type brokers`). The tables below mark them as *Dynamic*;
2. the command line: `--data-dir`, `--listeners`, `--http`, `--node-id`, `--seeds`, `--insecure`, and `--set key=value`;
3. environment variables: `SPRAWL_*`, `KAFKA_*` and `KAFKA_CFG_*`. For example, `KAFKA_LOG_RETENTION_MS` is
   `log.retention.ms`, `SPRAWL_DURABILITY` is `sprawl.durability`, and `SPRAWL_NODE_ID` is `node.id`. Two underscores
   are an underscore, and three are a dash;
4. the file in `--config`: `sprawl.toml` (keys at the top or in a table `[broker]`), or a Java properties file such as
   Kafka's `server.properties`. The encoding is UTF-8, UTF-16 with a byte-order mark, or Latin-1 for properties;
5. the defaults below.

**Checks.** When a node starts, it logs one warning with all settings that are unknown or have no effect, and the
reasons. `sprawl config check FILE` checks a file without starting a node, and lists all errors. Add `--insecure` if you
start the node with `--insecure`. `sprawl config show` shows the source of each value.

**Secrets.** A value may refer to a secret, as with Kafka's config providers: `${env:NAME}` is an environment variable,
`${file:PATH:KEY}` a key of a properties file, and `${directory:DIR:FILE}` the text of a file. A starting node replaces
them by their values. The node refuses values in quotes, because Kafka's files would treat the quotes as part of the
value.

**Listeners.** Other machines can use a listener only if it has encryption and logins, or with `--insecure`
([security](security.md)). For a listener without a host, such as `PLAINTEXT://:9092`, the node advertises the machine's
name, as in Kafka.

Some defaults [differ from Kafka's](differences.md#defaults).
"""
_WITHOUT_EFFECT: Final = """\
## Kafka's broker settings without effect

The broker accepts dynamic settings without effect, and names them in its log. It also accepts unknown names, because
Kafka allows them for plug-ins, and hides their values in DescribeConfigs. It refuses unsupported settings of TLS and
SASL.
"""


def page() -> str:
    sections = [
        _INTRODUCTION,
        "## Topic settings\n\nSet them on a topic. The last column has the broker setting with the default.\n",
        _table(TOPIC_DEFINITIONS, "Broker setting"),
        "## Broker settings\n",
        _table({name: one for name, one in BROKER_DEFINITIONS.items() if one.acts}),
        "## Group settings\n\nSet them on a group. They have priority over the broker's settings.\n",
        _table({name: one for name, one in GROUP_DEFINITIONS.items() if not one.internal}),
        "## Client metrics subscriptions\n\n[Client telemetry](monitoring.md#client-telemetry) explains them.\n",
        _table(CLIENT_METRICS_DEFINITIONS),
        "## Link settings\n\nSet them with `sprawl-admin link create` or `alter` ([links](how-to/from-kafka.md)).\n",
        _table(LINK_DEFINITIONS),
        _WITHOUT_EFFECT,
        *_reasons([*BROKER_DEFINITIONS.values(), *inert_definitions().values()]),
    ]
    return "\n".join(sections)


def _table(definitions: Mapping[str, Definition], synonyms: str = "") -> str:
    head = ["Key", "Values", "Default", "Meaning", *([synonyms] if synonyms else [])]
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
