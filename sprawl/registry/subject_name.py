"""Names of subjects. A subject may belong to a context: `:.staging:orders-value` is `orders-value` in `.staging`.

Each context has its own ids. Subjects without a context belong to the default one, `.`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

DEFAULT_CONTEXT: Final = "."
GLOBAL_CONTEXT: Final = ".__GLOBAL"
"""Context whose configuration and mode are the defaults of all other contexts."""
EVERY_CONTEXT: Final = ":*:"
"""The prefix that selects the subjects of all contexts."""
_RESERVED: Final = frozenset({"__GLOBAL", "__EMPTY"})


@dataclass(frozen=True, slots=True, order=True)
class SubjectName:
    context: str
    name: str

    @classmethod
    def of(cls, text: str) -> SubjectName:
        if text.startswith(EVERY_CONTEXT):
            return cls("*", text.removeprefix(EVERY_CONTEXT))
        if not text.startswith(":."):
            return cls(DEFAULT_CONTEXT, text)
        context, _, name = text[1:].partition(":")
        return cls(context, name)

    def __str__(self) -> str:
        return self.prefix + self.name

    @property
    def prefix(self) -> str:
        """The part in front of the name: empty in the default context."""
        return "" if self.context == DEFAULT_CONTEXT else f":{self.context}:"

    @property
    def is_context(self) -> bool:
        return not self.name

    @property
    def is_valid(self) -> bool:
        """True if schemas can be registered under the name."""
        return self.names_settings and self.context != GLOBAL_CONTEXT

    @property
    def names_settings(self) -> bool:
        """True if the name can have a configuration or a mode."""
        control = any(character < " " or "\x7f" <= character <= "\x9f" for character in str(self))
        return not control and self.name not in _RESERVED

    def reference(self, text: str) -> str:
        """Returns the full name of a subject to which a schema of this one refers."""
        other = SubjectName.of(text)
        return str(other if other.context != DEFAULT_CONTEXT else SubjectName(self.context, other.name))


def context_named(text: str) -> str:
    """Returns the name of a context as it is in addresses: `staging`, `.staging` or `:.staging:`."""
    bare = text.removeprefix(":").removesuffix(":")
    return bare if bare.startswith(".") else f".{bare}"
