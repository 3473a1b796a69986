"""Refusals of the registry, with the error codes and texts that clients of Confluent's registry look at."""

from __future__ import annotations

from collections.abc import Callable


class RegistryRefusal(Exception):
    """The code begins with the HTTP status: 40401 is a 404."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message

    @property
    def status(self) -> int:
        return self.code if self.code < 1000 else self.code // 100


def _refusal(code: int, text: str) -> Callable[..., RegistryRefusal]:
    """Returns a function that puts its arguments into the text."""
    return lambda *parts: RegistryRefusal(code, text.format(*parts))


_SOFT = "was soft deleted.Set permanent=true to delete permanently"
_NOT_SOFT = "was not deleted first before being permanently deleted"
_LEVELS = "none, backward, forward, full, backward_transitive, forward_transitive, and full_transitive"
_VERSIONS = 'Allowed values are between [1, 2^31-1] and the string "latest"'

no_subject = _refusal(40401, "Subject '{}' not found.")
no_version = _refusal(40402, "Version {} not found.")
no_equal_schema = _refusal(40403, "Schema not found")
no_schema = _refusal(40403, "Schema {} not found")
subject_deleted = _refusal(40404, "Subject '{}' " + _SOFT)
subject_not_deleted = _refusal(40405, "Subject '{}' " + _NOT_SOFT)
version_deleted = _refusal(40406, "Subject '{}' Version {} " + _SOFT)
version_not_deleted = _refusal(40407, "Subject '{}' Version {} " + _NOT_SOFT)
no_own_level = _refusal(40408, "Subject '{}' does not have subject-level compatibility configured")
no_own_mode = _refusal(40409, "Subject '{}' does not have subject-level mode configured")
incompatible = _refusal(
    40901, 'Schema being registered is incompatible with an earlier schema for subject "{}", details: [{}]'
)
invalid_schema = _refusal(42201, "{}")
no_reference = _refusal(
    42201, 'Invalid schema of type {}, details: No schema reference found for subject "{}" with version {}'
)
invalid_version = _refusal(42202, "The specified version '{}' is not a valid version id. " + _VERSIONS)
invalid_level = _refusal(42203, "Invalid compatibility level. Valid values are " + _LEVELS)
invalid_mode = _refusal(42204, "Invalid mode. Valid values are READWRITE, READONLY, IMPORT and FORWARD.")
not_permitted = _refusal(42205, "{}")
referenced = _refusal(
    42206, "One or more references exist to the schema {{magic=1,keytype=SCHEMA,subject={},version={}}}."
)
invalid_subject = _refusal(42208, "The specified subject '{}' is not a valid.")
invalid_rules = _refusal(42210, "Invalid rule set: {}")
context_not_empty = _refusal(42211, "The specified context '{}' is not empty.")
