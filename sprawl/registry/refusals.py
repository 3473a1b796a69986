"""The registry's errors, with the codes and messages that clients of Confluent's registry depend on."""

from __future__ import annotations


class RegistryRefusal(Exception):
    """A registry error. Its code begins with the HTTP status: 40401 is a 404."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message

    @property
    def status(self) -> int:
        return self.code if self.code < 1000 else self.code // 100


def no_subject(subject: str) -> RegistryRefusal:
    return RegistryRefusal(40401, f"Subject '{subject}' not found.")


def no_version(version: int | str) -> RegistryRefusal:
    return RegistryRefusal(40402, f"Version {version} not found.")


def no_schema(what: object = None) -> RegistryRefusal:
    return RegistryRefusal(40403, "Schema not found" if what is None else f"Schema {what} not found")


def subject_deleted(subject: str) -> RegistryRefusal:
    return RegistryRefusal(40404, f"Subject '{subject}' was soft deleted.Set permanent=true to delete permanently")


def subject_not_deleted(subject: str) -> RegistryRefusal:
    return RegistryRefusal(40405, f"Subject '{subject}' was not deleted first before being permanently deleted")


def version_deleted(subject: str, version: int) -> RegistryRefusal:
    return RegistryRefusal(
        40406, f"Subject '{subject}' Version {version} was soft deleted.Set permanent=true to delete permanently"
    )


def version_not_deleted(subject: str, version: int) -> RegistryRefusal:
    return RegistryRefusal(
        40407, f"Subject '{subject}' Version {version} was not deleted first before being permanently deleted"
    )


def no_own_level(subject: str) -> RegistryRefusal:
    return RegistryRefusal(40408, f"Subject '{subject}' does not have subject-level compatibility configured")


def no_own_mode(subject: str) -> RegistryRefusal:
    return RegistryRefusal(40409, f"Subject '{subject}' does not have subject-level mode configured")


def incompatible(subject: str, reasons: list[str]) -> RegistryRefusal:
    details = ", ".join(reasons)
    return RegistryRefusal(
        40901,
        f'Schema being registered is incompatible with an earlier schema for subject "{subject}", details: [{details}]',
    )


def invalid_schema(message: str) -> RegistryRefusal:
    return RegistryRefusal(42201, message)


def no_reference(kind: str, subject: str, version: int) -> RegistryRefusal:
    reason = f'No schema reference found for subject "{subject}" with version {version}'
    return invalid_schema(f"Invalid schema of type {kind}, details: {reason}")


def invalid_version(version: object) -> RegistryRefusal:
    return RegistryRefusal(
        42202,
        f"The specified version '{version}' is not a valid version id. Allowed values are between [1, 2^31-1] and "
        'the string "latest"',
    )


def invalid_level() -> RegistryRefusal:
    levels = "none, backward, forward, full, backward_transitive, forward_transitive, and full_transitive"
    return RegistryRefusal(42203, f"Invalid compatibility level. Valid values are {levels}")


def invalid_mode() -> RegistryRefusal:
    return RegistryRefusal(42204, "Invalid mode. Valid values are READWRITE, READONLY, IMPORT and FORWARD.")


def not_permitted(message: str) -> RegistryRefusal:
    return RegistryRefusal(42205, message)


def referenced(subject: str, version: int) -> RegistryRefusal:
    return RegistryRefusal(
        42206,
        f"One or more references exist to the schema {{magic=1,keytype=SCHEMA,subject={subject},version={version}}}.",
    )


def invalid_subject(subject: str) -> RegistryRefusal:
    return RegistryRefusal(42208, f"The specified subject '{subject}' is not a valid.")


def context_not_empty(context: str) -> RegistryRefusal:
    return RegistryRefusal(42211, f"The specified context '{context}' is not empty.")
