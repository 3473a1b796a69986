"""Reads a new cluster's initial users from `sprawl.initial.users.file`.

Each line is NAME:PASSWORD, and surrounding whitespace is ignored. The broker that bootstraps the cluster reads the file
once, and writes SCRAM credentials into the first batch of the metadata log, after which the file can be deleted. Use
`sprawl-admin user` for later changes.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import Final

from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.text_files import EncodingError, decode_text
from sprawl.base.runtime import Runtime
from sprawl.base.security.scram import MIN_ITERATIONS, SALT_BYTES, ScramMechanism, credential_of, salted_password
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.cluster.metadata.security_image import SecurityImage, scram_record

log = logging.getLogger(__name__)

_KEY: Final = "sprawl.initial.users.file"


async def initial_users(path: str, runtime: Runtime) -> list[MetadataRecord]:
    """Returns SCRAM credential records for the users in a file. Raises `ConfigError`."""
    users = read_users(path, runtime)
    salts = {(name, mechanism): runtime.token_bytes(SALT_BYTES) for name in users for mechanism in ScramMechanism}

    def record(name: str, mechanism: ScramMechanism) -> MetadataRecord:
        salted = salted_password(mechanism, users[name], salts[name, mechanism], MIN_ITERATIONS)
        return scram_record(name, mechanism, credential_of(mechanism, salted, salts[name, mechanism], MIN_ITERATIONS))

    return await runtime.in_thread(lambda: [record(*salted) for salted in salts])


async def warn_if_without_effect(path: str, security: SecurityImage, runtime: Runtime) -> None:
    """Warns about the file's users who cannot authenticate with the password in it."""

    def can_log_in(name: str, password: str) -> bool:
        for mechanism in security.mechanisms_of(name):
            known = security.scram[name, mechanism]
            salted = salted_password(mechanism, password, known.salt, known.iterations)
            if credential_of(mechanism, salted, known.salt, known.iterations) == known:
                return True
        return False

    def differing() -> list[str]:
        users = read_users(path, runtime) if runtime.files.exists(path) else {}
        return [name for name, password in users.items() if not can_log_in(name, password)]

    no_effect = f"{_KEY} has no effect, because only the broker that creates a cluster reads it"
    try:
        if names := await runtime.in_thread(differing):
            log.warning(
                "%s. These users do not have the password given in %s: %s. Use `sprawl-admin user create` or `user "
                "alter`",
                no_effect,
                path,
                ", ".join(names),
            )
    except ConfigError as problem:
        log.warning("%s: %s", no_effect, problem)


def read_users(path: str, runtime: Runtime) -> Mapping[str, str]:
    """Returns passwords by user name. Raises `ConfigError`."""
    try:
        return parse_users(decode_text(runtime.files.read_bytes(path)), path)
    except (OSError, EncodingError) as problem:
        raise ConfigError(_KEY, path, f"cannot be read: {problem}.") from None


def parse_users(text: str, path: str) -> Mapping[str, str]:
    """Returns passwords by user name. Raises `ConfigError`, which shows no password."""
    users: dict[str, str] = {}
    for number, line in enumerate(text.splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        name, password = (part.strip() for part in (*line.split(":", 1), "")[:2])
        if not name or not password or name in users:
            problem = f"line {number} must be NAME:PASSWORD, and names must be unique."
            raise ConfigError(_KEY, path, problem)
        users[name] = password
    return users
