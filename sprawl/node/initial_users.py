"""The first users of a new cluster, from the file `sprawl.initial.users.file`.

Each line is NAME:PASSWORD. Blanks around both do not count. The node that founds the cluster reads the file once, and
writes SCRAM credentials into the first batch of the metadata log. The file can be deleted then. Later changes are made
with `sprawl-admin user`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from sprawl.config.definitions import ConfigError
from sprawl.config.text_files import EncodingError, decode_text
from sprawl.metadata.records import MetadataRecord
from sprawl.metadata.security_image import scram_record
from sprawl.runtime import Runtime
from sprawl.security.scram import LEAST_ITERATIONS, SALT_BYTES, ScramMechanism, credential_of, salted_password

_KEY: Final = "sprawl.initial.users.file"


async def initial_users(path: str, runtime: Runtime) -> list[MetadataRecord]:
    """Raises `ConfigError`."""
    users = read_users(path, runtime)
    salts = {(name, mechanism): runtime.token_bytes(SALT_BYTES) for name in users for mechanism in ScramMechanism}

    def record(name: str, mechanism: ScramMechanism) -> MetadataRecord:
        salted = salted_password(mechanism, users[name], salts[name, mechanism], LEAST_ITERATIONS)
        return scram_record(name, mechanism, credential_of(mechanism, salted, salts[name, mechanism], LEAST_ITERATIONS))

    return await runtime.in_thread(lambda: [record(*salted) for salted in salts])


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
            problem = f"line {number} must be NAME:PASSWORD, with each name once."
            raise ConfigError(_KEY, path, problem)
        users[name] = password
    return users
