"""Asserts on an `ApiError` without pinning the wording of its message."""

from collections.abc import Awaitable

import pytest

from sprawl_protocol.errors import ApiError, ErrorCode


def raises_code(code: ErrorCode, *facts: str) -> pytest.RaisesExc[ApiError]:
    """Expects an error with this code. `facts` are the names and numbers that its message must contain."""
    return pytest.RaisesExc(
        ApiError, check=lambda error: error.code is code and all(fact in error.message for fact in facts)
    )


async def refusal_of(request: Awaitable[object]) -> ErrorCode:
    """Returns the error code with which a request fails. It must fail."""
    with pytest.raises(ApiError) as raised:
        await request
    return raised.value.code
