"""Translates the settings of librdkafka, which the Python, Go and .NET clients and kcat use, to Java's names.

Examples are `sasl.mechanisms` and `ssl.ca.location`. `sasl.username` and `sasl.password` have no Java equivalent
outside `sasl.jaas.config`, so `client_settings` reads them directly.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

_JAVA_NAMES: Final = {
    "metadata.broker.list": "bootstrap.servers",
    "sasl.mechanisms": "sasl.mechanism",
    "sasl.oauthbearer.client.id": "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.secret": "sasl.oauthbearer.client.credentials.client.secret",
    "ssl.ca.location": "ssl.truststore.location",
    "ssl.ca.pem": "ssl.truststore.certificates",
    "ssl.certificate.pem": "ssl.keystore.certificate.chain",
    "ssl.key.pem": "ssl.keystore.key",
}
_OF_THIS_MACHINE: Final = "probe"
"""Value of `ssl.ca.location` that selects the system's trusted CAs."""
_IDENTIFICATION: Final = "ssl.endpoint.identification.algorithm"


def java_settings(given: Mapping[str, str]) -> dict[str, str]:
    """Returns all settings under the Java clients' names. If both names are set, Java's takes precedence."""
    translated = {
        _JAVA_NAMES[name]: value
        for name, value in given.items()
        if name in _JAVA_NAMES and (name, value) != ("ssl.ca.location", _OF_THIS_MACHINE)
    }
    translated |= {name: value for name, value in given.items() if name not in _JAVA_NAMES}
    certificate, key = translated.pop("ssl.certificate.location", ""), translated.pop("ssl.key.location", "")
    if certificate or key:
        translated.setdefault("ssl.keystore.location", ",".join(filter(None, (key, certificate))))
    if translated.get(_IDENTIFICATION) == "none":
        translated[_IDENTIFICATION] = ""
    return translated
