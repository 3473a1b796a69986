"""No setting of type password is shown anywhere: in logs, errors, DescribeConfigs, the command line or a debugger."""

from __future__ import annotations

import logging
from pathlib import Path

import pytest
from click.testing import CliRunner

from sprawl.base.config.broker import BROKER_DEFINITIONS, BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.ignored_settings import inert_definitions
from sprawl.base.config.loading import Setting, check_file, load
from sprawl.cluster.controller.config_changes import ConfigChange, ConfigOperation, ConfigTarget, alter
from sprawl.cluster.controller.config_descriptions import describe_all_brokers, describe_broker
from sprawl.cluster.metadata.image import CLUSTER_WIDE, ConfigKind, MetadataImage
from sprawl.cluster.metadata.settings import ClusterSettings
from sprawl.server.commands import app
from sprawl_protocol.errors import ApiError

SECRET = "correct-horse"
PASSWORDS = [
    name for name, one in {**inert_definitions(), **BROKER_DEFINITIONS}.items() if one.sensitive and not one.internal
]


def test_known_secret_settings_are_marked_as_passwords() -> None:
    assert {
        "ssl.key.password",
        "ssl.keystore.key",
        "sasl.jaas.config",
        "delegation.token.secret.key",
        "sprawl.alerts.webhook.url",
    } <= {*PASSWORDS}


@pytest.mark.parametrize("name", PASSWORDS)
def test_cve_2019_12399_a_password_is_never_shown(name: str, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    scoped = f"listener.name.plaintext.{name}"
    loaded = load(arguments=[Setting(key, SECRET, "--set") for key in (name, scoped)])
    settings, image = ClusterSettings(loaded.config, 1), MetadataImage("c")
    described = describe_broker(settings, image)
    [own] = [each for each in described if each.name == name]
    assert own.sensitive and own.value is None
    told = [repr(loaded), str(loaded.config.for_listener("PLAINTEXT")), loaded.warning, repr(described)]
    told.append(repr(describe_all_brokers(settings, image)))
    for wrong in (f'"{SECRET}"', f"${{{SECRET}}}") if name in BROKER_DEFINITIONS else ():
        with pytest.raises(ConfigError) as caught:
            load(arguments=[Setting(name, wrong, "--set")])
        told.append(str(caught.value))
    told.append(repr(check_file("server.properties", f"{name}='{SECRET}'\n{scoped}='{SECRET}'\n")))
    change = ConfigChange(name, ConfigOperation.SET, SECRET)
    with pytest.raises(ApiError) as refused:
        alter(image, loaded.config, ConfigTarget(ConfigKind.BROKER, CLUSTER_WIDE), [change])
    told.append(refused.value.message)
    assert not [text for text in [*told, caplog.text] if SECRET in text]


def test_the_command_line_hides_passwords(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text("".join(f"{name}={SECRET}\n" for name in PASSWORDS))
    shown = CliRunner().invoke(app, ["config", "show", "--config", str(file)])
    assert shown.exit_code == 0 and "(hidden)" in shown.output and SECRET not in shown.output


def test_a_key_store_is_not_shown_either() -> None:
    config = BrokerConfig.of({"ssl.keystore.key": SECRET, "ssl.keystore.certificate.chain": SECRET})
    assert SECRET not in repr(config) and config.ssl_keystore_key == SECRET
