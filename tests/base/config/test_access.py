"""Settings of access control."""

from __future__ import annotations

import re

import pytest

from sprawl.base.config.broker import BROKER_DEFINITIONS, BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.cluster.controller.config_changes import ConfigChange, ConfigOperation, ConfigTarget, alter
from sprawl.cluster.metadata.image import CLUSTER_WIDE, ConfigKind, MetadataImage
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code

_REACHING_OUT = re.compile(r"\.(command|class|class\.name|url|urls|file|location|dir|dirs|jaas\.config)$")


@pytest.mark.parametrize(
    "name", ["StandardAuthorizer", "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "AclAuthorizer"]
)
def test_kafkas_authorizers_switch_access_control_on(name: str) -> None:
    assert BrokerConfig.of({"authorizer.class.name": name}).has_authorizer
    assert not BrokerConfig.of({}).has_authorizer


@pytest.mark.parametrize(
    "settings",
    [
        {
            "listeners": "PLAINTEXT://0.0.0.0:9092",
            "advertised.listeners": "PLAINTEXT://a:9092",
            "sprawl.insecure": "true",
        },
        {"sprawl.http.listener": "0.0.0.0:9644", "sprawl.insecure": "true"},
        {"listeners": "SASL_PLAINTEXT://127.0.0.1:9092", "sasl.enabled.mechanisms": "SCRAM-SHA-512"},
    ],
    ids=["remote clients", "remote HTTP clients", "authentication"],
)
def test_acls_require_the_authorizer_setting_unless_all_clients_are_local_and_anonymous(settings) -> None:
    BrokerConfig.of({}).require_authorizer()
    with pytest.raises(ConfigError) as raised:
        BrokerConfig.of(settings).require_authorizer()
    assert raised.value.key == "authorizer.class.name"


@pytest.mark.parametrize("name", ["os.system", "com.example.MyAuthorizer", "standardauthorizer"])
def test_cve_2023_25194_other_class_names_are_refused_and_never_loaded(name: str) -> None:
    with pytest.raises(ConfigError, match="StandardAuthorizer, because Sprawl cannot load Java classes"):
        BrokerConfig.of({"authorizer.class.name": name})


def test_cve_2023_25194_a_login_module_is_only_a_name() -> None:
    given = {
        "listeners": "SASL_PLAINTEXT://127.0.0.1:9092",
        "sprawl.insecure": "true",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.jaas.config": 'com.sun.security.auth.module.JndiLoginModule required user_alice="a";',
    }
    with pytest.raises(ConfigError, match="PLAIN needs users"):
        BrokerConfig.of(given)


def test_cve_2023_25194_clients_cannot_change_what_a_broker_runs_opens_or_connects_to() -> None:
    names = [name for name in BROKER_DEFINITIONS if _REACHING_OUT.search(name)]
    assert {"sprawl.autoscale.command", "sprawl.tier.url", "sasl.jaas.config", "ssl.keystore.location"} <= {*names}
    for name in names:
        change = ConfigChange(name, ConfigOperation.SET, "anything")
        with raises_code(ErrorCode.INVALID_REQUEST, name, "dynamic"):
            alter(MetadataImage("c"), BrokerConfig(), ConfigTarget(ConfigKind.BROKER, CLUSTER_WIDE), [change])


def test_the_first_acl_needs_a_super_user_or_resources_open_by_default() -> None:
    acls = {"authorizer.class.name": "StandardAuthorizer"}
    assert BrokerConfig.of(acls).refuses_first_acl
    assert not BrokerConfig.of({**acls, "super.users": "User:admin"}).refuses_first_acl
    assert not BrokerConfig.of({**acls, "allow.everyone.if.no.acl.found": "true"}).refuses_first_acl


def test_super_users_are_separated_by_semicolons_because_subjects_have_commas() -> None:
    config = BrokerConfig.of({"super.users": "User:admin; User:CN=ops,O=Example;"})
    assert config.super_principals == {"User:admin", "User:CN=ops,O=Example"}
    with pytest.raises(ConfigError, match="principals such as User:admin"):
        BrokerConfig.of({"super.users": "admin"})
