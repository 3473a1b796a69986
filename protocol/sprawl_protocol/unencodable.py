"""Turns a value that does not fit a stored record into an error for the request that supplied it.

Owners of replicated state encode a record before they change that state, so this error leaves the state intact.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from functools import wraps

from sprawl_protocol.errors import ApiError, ErrorCode


class UnencodableError(ApiError):
    """A record has invalid Unicode, a string that is too long, or a number that is out of range."""

    def __init__(self, reason: str) -> None:
        super().__init__(ErrorCode.INVALID_REQUEST, f"The change cannot be stored, and was not applied: {reason}.")


def rejects_unencodable[**P, R](encode: Callable[P, R]) -> Callable[P, R]:
    """Decorates an encoder of stored records, so that it raises `UnencodableError` for values that do not fit."""

    @wraps(encode)
    def checked(*args: P.args, **kwargs: P.kwargs) -> R:
        try:
            return encode(*args, **kwargs)
        except UnicodeEncodeError as error:
            character = ord(error.object[error.start])
            raise UnencodableError(f"a string is not valid Unicode (unpaired surrogate U+{character:04X})") from error
        except (struct.error, OverflowError) as error:
            raise UnencodableError(f"a number or a length is out of range ({error})") from error
        except ValueError as error:
            raise UnencodableError(str(error)) from error

    return checked
