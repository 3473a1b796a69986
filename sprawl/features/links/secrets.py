"""Encrypts the secrets in a link's settings, because they are part of every metadata snapshot and backup.

The key is derived from the cluster secret, which each broker stores in a separate file.
"""

from __future__ import annotations

import base64
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.cluster.gossip.envelope import expand, extract
from sprawl.cluster.metadata.link_settings import LINK_DEFINITIONS
from sprawl_protocol.errors import ApiError, ErrorCode

HIDDEN: Final = "(hidden)"
_SEALED: Final = "sealed:"
_NONCE_BYTES: Final = 12


class LinkSecrets:
    def __init__(self, secrets: ClusterSecrets, cluster_id: str, random_bytes: Callable[[int], bytes]) -> None:
        self._secrets = secrets
        self._cluster_id = cluster_id
        self._random_bytes = random_bytes

    def seal(self, settings: Mapping[str, str]) -> dict[str, str]:
        """Encrypts the secrets, each for its own setting."""
        return {name: self._sealed(name, value) if _is_secret(name) else value for name, value in settings.items()}

    def open(self, settings: Mapping[str, str]) -> dict[str, str]:
        """Decrypts the secret settings. Raises `ApiError` if the cluster secret has changed since they were sealed."""
        return {name: self._opened(name, value) if _is_secret(name) else value for name, value in settings.items()}

    def in_use(self, settings: Mapping[str, str]) -> list[bytes]:
        """Returns the secrets of the cluster that are needed to open these settings."""
        return [secret for secret in self._secrets.accepted if self._opened_by(secret, settings)]

    def resealed(self, settings: Mapping[str, str]) -> dict[str, str]:
        """Re-encrypts the settings that were sealed with an older secret, once the newest one is the signing secret."""
        *older, newest = self._secrets.accepted
        if self._secrets.signing != newest:
            return {}
        return self.seal({name: text for secret in older for name, text in self._opened_by(secret, settings).items()})

    def _sealed(self, name: str, value: str) -> str:
        nonce = self._random_bytes(_NONCE_BYTES)
        encrypted = self._cipher(self._secrets.signing).encrypt(nonce, value.encode(), name.encode())
        return _SEALED + base64.b64encode(nonce + encrypted).decode()

    def _opened(self, name: str, value: str) -> str:
        for secret in self._secrets.accepted:
            if opened := self._opened_by(secret, {name: value}):
                return opened[name]
        raise ApiError(
            ErrorCode.INVALID_CONFIG,
            f"{name} cannot be decrypted with the current cluster secret: set this link setting again",
        )

    def _opened_by(self, secret: bytes, settings: Mapping[str, str]) -> dict[str, str]:
        """Decrypts the settings that this secret has sealed, and leaves out the others."""
        cipher, opened = self._cipher(secret), {}
        for name, value in settings.items():
            if _is_secret(name) and value.startswith(_SEALED):
                sealed = base64.b64decode(value.removeprefix(_SEALED))
                with suppress(InvalidTag):
                    opened[name] = cipher.decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], name.encode()).decode()
        return opened

    def _cipher(self, secret: bytes) -> ChaCha20Poly1305:
        return ChaCha20Poly1305(expand(extract(secret, self._cluster_id), b"sprawl links"))


def without_secrets(settings: Mapping[str, str]) -> dict[str, str]:
    return {name: HIDDEN if _is_secret(name) else value for name, value in settings.items()}


def _is_secret(name: str) -> bool:
    definition = LINK_DEFINITIONS.get(name)
    return definition is None or definition.sensitive
