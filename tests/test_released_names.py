"""Released commands, flags, HTTP fields, settings, metrics and Kafka APIs keep working.

Each line of `released_names.txt` has a name, and after a colon what belongs to it. Lines only grow, unless one of them
has promised a wrong result.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, cast

import pytest

import sprawl.testing
from sprawl import __version__
from sprawl.admin.application import app as sprawl_admin
from sprawl.base.config.broker import BROKER_DEFINITIONS
from sprawl.base.config.definitions import Definition, text_of
from sprawl.base.config.groups import GROUP_DEFINITIONS
from sprawl.base.config.telemetry import CLIENT_METRICS_DEFINITIONS
from sprawl.base.config.topics import TOPIC_DEFINITIONS
from sprawl.node.collectors.client_metrics import ClientMetrics, count_left_out
from sprawl.server.api.document import document
from sprawl.server.api.http_logins import HttpLogins
from sprawl.server.api.login_routes import LoginRoutes
from sprawl.server.commands import app as sprawl_server
from sprawl_protocol.api import ApiKey
from sprawl_protocol.messages import ApiVersionsRequest, ApiVersionsResponse
from tests.released import Names, released
from tests.server.api.asked import asked


def missing(promised: Names, present: Mapping[str, set[str]]) -> Names:
    assert promised
    return {
        name: words - present.get(name, set())
        for name, words in promised.items()
        if name not in present or words - present[name]
    }


def commands(command: Any, context: Any) -> Iterator[tuple[str, set[str]]]:
    parameters = command.get_params(context)
    flags = {flag for each in parameters for flag in (*each.opts, *each.secondary_opts) if flag.startswith("-")}
    yield context.command_path, flags
    for verb in command.list_commands(context) if hasattr(command, "list_commands") else ():
        below = command.get_command(context, verb)
        yield from commands(below, type(context)(below, info_name=verb, parent=context))


def test_released_commands_and_flags_exist() -> None:
    present = {}
    for name, command in (("sprawl", sprawl_server), ("sprawl-admin", sprawl_admin)):
        present |= dict(commands(command, command.make_context(name, [], resilient_parsing=True)))
    assert missing(released("sprawl ", "sprawl-admin"), present) == {}


@pytest.mark.parametrize(
    ("kind", "definitions"),
    [
        ("broker", BROKER_DEFINITIONS),
        ("topic", TOPIC_DEFINITIONS),
        ("group", GROUP_DEFINITIONS),
        ("client-metrics", CLIENT_METRICS_DEFINITIONS),
    ],
)
def test_released_settings_keep_type_and_default(kind: str, definitions: Mapping[str, Definition]) -> None:
    present = {
        f"{kind} setting {name}": {each.type.name, *str(text_of(each.default)).split()}
        for name, each in definitions.items()
    }
    assert missing(released(f"{kind} setting "), present) == {}


def members(kind: Any) -> Iterator[str]:
    """Public attributes of a class, and the parameters of its methods."""
    for name in dir(kind):
        value = getattr(kind, name)
        if inspect.isfunction(value) and (name == "__init__" or not name.startswith("_")):
            yield from (f"{name}({each})" for each in inspect.signature(value).parameters if not each.startswith("_"))
        elif not name.startswith("_"):
            yield name


def test_released_names_for_test_suites_exist() -> None:
    present = {f"sprawl.testing.{name}": set(members(getattr(sprawl.testing, name))) for name in sprawl.testing.__all__}
    assert missing(released("sprawl.testing."), present) == {}


def fields(schema: Any, components: Any) -> Iterator[str]:
    """Names of all fields of a JSON value, at any depth."""
    if isinstance(schema, list):
        for each in schema:
            yield from fields(each, components)
    elif isinstance(schema, dict):
        if "$ref" in schema:
            schema = components[schema["$ref"].rpartition("/")[2]]
        yield from schema.get("properties", {})
        for each in (schema.get("properties") or {}).values():
            yield from fields(each, components)
        for key in ("items", "oneOf", "anyOf", "additionalProperties"):
            yield from fields(schema.get(key), components)


def routes(told: Any) -> Names:
    schemas = told["components"].get("schemas", {})
    present: Names = {}
    for path, operations in told["paths"].items():
        for method, operation in operations.items():
            words = present[f"{method.upper()} {path}"] = {
                f"?{each['name']}" for each in operation.get("parameters", ())
            }
            for status, response in operation["responses"].items():
                for content in response.get("content", {}).values() if status.startswith("2") else ():
                    words.update(f".{name}" for name in fields(content["schema"], schemas))
            for content in operation.get("requestBody", {}).get("content", {}).values():
                words.update(f">{name}" for name in fields(content["schema"], schemas))
    return present


def metrics(page: str) -> Names:
    """Kind and labels of each metric."""
    present: Names = {}
    for line in page.splitlines():
        if line.startswith("# TYPE "):
            _, _, name, kind = line.split()
            present.setdefault(f"metric {name}", set()).add(kind)
        elif not line.startswith("#"):
            name, _, labels = line.partition("{")
            name = name.partition(" ")[0]
            labelled = {each.rpartition(",")[2].strip() for each in labels.split('="')[:-1]}
            present.setdefault(f"metric {name}", set()).update(labelled)
    return present


async def test_released_routes_metrics_and_kafka_apis_are_served(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await api.world.create("orders")
        await api.world.produce("orders", 1)
        await api.world.coordinated("mails")
        await api.world.commit("mails", "orders", 1)
        await api.world.watch.measure()
        await api.world.watch.measure()
        services, registry = api.world.built[0], api.world.node.metrics
        services.monitoring.client_telemetry.add_receiver(
            ClientMetrics(registry, lambda: 0.0, 1, count_left_out(registry))
        )
        answer = await api.world.client.request(
            ApiVersionsRequest(client_software_name="apache-kafka-java", client_software_version="4.4.0"),
            expect=ApiVersionsResponse,
        )
        versions = {
            f"Kafka API {ApiKey(each.api_key).name}": {str(n) for n in range(each.min_version, each.max_version + 1)}
            for each in answer.api_keys
        }
        session = LoginRoutes(cast(HttpLogins, None), services.identity).operations()  # needs logins only for answers
        told = document([*session, *api.operations], __version__)
        present = routes(told) | metrics(registry.render()) | versions
        assert missing(released("GET", "POST", "PUT", "PATCH", "DELETE", "metric", "Kafka API"), present) == {}
