"""Encrypts the secrets in a link's settings, because every snapshot and backup of the metadata has them.

The key is derived from the cluster's secret, which each node has in a file of its own.
"""

from __future__ import annotations

import base64
from collections.abc import Callable, Mapping
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from sprawl.gossip.envelope import expand, extract
from sprawl.metadata.link_settings import LINK_DEFINITIONS
from sprawl_protocol.errors import ApiError, ErrorCode

HIDDEN: Final = "(hidden)"
_SEALED: Final = "sealed:"
_NONCE_BYTES: Final = 12


class LinkSecrets:
    def __init__(self, cluster_secret: bytes, cluster_id: str, random_bytes: Callable[[int], bytes]) -> None:
        self._cipher = ChaCha20Poly1305(expand(extract(cluster_secret, cluster_id), b"sprawl links"))
        self._random_bytes = random_bytes

    def seal(self, settings: Mapping[str, str]) -> dict[str, str]:
        """Encrypts the secrets, each for its own setting."""
        return {name: self._sealed(name, value) if _is_secret(name) else value for name, value in settings.items()}

    def open(self, settings: Mapping[str, str]) -> dict[str, str]:
        """Raises `ApiError` if the cluster's secret has changed since."""
        return {name: self._opened(name, value) if _is_secret(name) else value for name, value in settings.items()}

    def _sealed(self, name: str, value: str) -> str:
        nonce = self._random_bytes(_NONCE_BYTES)
        return _SEALED + base64.b64encode(nonce + self._cipher.encrypt(nonce, value.encode(), name.encode())).decode()

    def _opened(self, name: str, value: str) -> str:
        sealed = base64.b64decode(value.removeprefix(_SEALED))
        try:
            return self._cipher.decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], name.encode()).decode()
        except InvalidTag:
            raise ApiError(
                ErrorCode.INVALID_CONFIG, f"{name} cannot be decrypted with the present cluster secret: set it again"
            ) from None


def without_secrets(settings: Mapping[str, str]) -> dict[str, str]:
    return {name: HIDDEN if _is_secret(name) else value for name, value in settings.items()}


def _is_secret(name: str) -> bool:
    definition = LINK_DEFINITIONS.get(name)
    return definition is None or definition.sensitive
