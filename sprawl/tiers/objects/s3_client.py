"""Holds the botocore client for S3, and replaces it when its credentials change.

One client, created on first use, serves all requests. If the store rejects the credentials, they are reloaded from
their files, so rotating or correcting them needs no restart. botocore's own retries, checksums and payload signing are
disabled, because `ObjectStore` retries, and hashing a part twice would block the event loop.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
from contextlib import AsyncExitStack
from functools import cache, partial
from typing import Any, Final

from aiobotocore.config import AioConfig
from aiobotocore.session import AioSession
from botocore.loaders import create_loader

from sprawl.base.runtime import Runtime
from sprawl.base.runtime.real.aiohttp_resolver import AiohttpResolver

_CONNECTIONS: Final = 32
_RECHECK_SECONDS: Final = 5.0
_TRUST: Final = 20.0
"""Seconds for which rejected credentials are kept after a reload, because some providers issue new ones each time."""


class S3Client:
    def __init__(self, profile: str, runtime: Runtime) -> None:
        """Blocks for a while. Raises botocore's errors."""
        self._profile = profile
        self._runtime = runtime
        self._session = new_session(profile)
        self._place = place_of(self._session) if profile else {}
        self._client: Any = None
        self._secret: object = None
        self._opening = asyncio.Lock()
        self._open = AsyncExitStack()
        self._former = AsyncExitStack()
        """The former client. Requests may still use it, so it is closed at the next change."""
        self._next_poll = 0.0

    async def get(self) -> Any:
        if self._client is None:
            async with self._opening:
                if self._client is None:
                    self._secret = await secret_of(self._session)
                    client = await self._open.enter_async_context(self._new_client())
                    client.meta.events.register("before-sign.s3.DeleteObjects", _checksum_with_md5)
                    self._client = client
        return self._client

    async def renewed(self, refused: Any) -> bool:
        """Returns True if the credentials now differ from the rejected ones. Raises botocore's errors."""
        async with self._opening:
            if refused is not self._client:
                return True
            now = self._runtime.clock.monotonic()
            if now < self._next_poll:
                return False
            self._next_poll = now + _RECHECK_SECONDS
            session = await self._runtime.in_thread(partial(new_session, self._profile))
            if await secret_of(session) == self._secret:
                return False
            self._next_poll = now + _TRUST
            await self._former.aclose()
            self._former, self._open = self._open, AsyncExitStack()
            self._session, self._client = session, None
            return True

    async def close(self) -> None:
        self._client = None
        await self._open.aclose()
        await self._former.aclose()

    def _new_client(self) -> Any:
        return self._session.create_client(
            "s3",
            **self._place,
            config=AioConfig(
                connector_args={"resolver": AiohttpResolver(self._runtime.network.resolver)},
                connect_timeout=5,
                read_timeout=300,  # `ObjectStore` has shorter timeouts of its own
                max_pool_connections=_CONNECTIONS,
                retries={"total_max_attempts": 1, "mode": "standard"},
                request_checksum_calculation="when_required",
                response_checksum_validation="when_required",
                ignore_configured_endpoint_urls=bool(self._place) or None,
                s3={"payload_signing_enabled": False},
                user_agent_extra="sprawl",
            ),
        )


def _checksum_with_md5(request: Any, **_: Any) -> None:
    """Sends MD5 with DeleteObjects, because MinIO before 2025 and many other stores know no other checksum there."""
    for name in [
        name for name in request.headers if name.lower().startswith(("x-amz-checksum-", "x-amz-sdk-checksum-"))
    ]:
        del request.headers[name]
    digest = hashlib.md5(request.body, usedforsecurity=False).digest()
    request.headers["Content-MD5"] = base64.b64encode(digest).decode()


_REGION: Final = {"region": ("region", ["AWS_REGION", "AWS_DEFAULT_REGION"], None, None)}
"""The AWS CLI supports both variables, whereas botocore by default reads only the second."""


def new_session(profile: str = "") -> Any:
    """Creates a botocore session, which blocks on file reads.

    With a profile, `AWS_ENDPOINT_URL` and similar variables are ignored, because a node may use two stores.
    """
    session = AioSession(session_vars=_REGION, profile=profile or None)
    session.register_component("data_loader", _descriptions(session.get_config_variable("data_path")))
    return session


@cache
def _descriptions(folders: str | None) -> Any:
    """Loads botocore's S3 service model and endpoint data, which takes 0.1 s. All sessions share them."""
    loader = create_loader(folders)
    for name in ("service-2", "endpoint-rule-set-1"):
        loader.load_service_model("s3", name)
    for name in ("endpoints", "partitions", "sdk-default-configuration", "_retry"):
        loader.load_data(name)
    return loader


def place_of(session: Any) -> dict[str, str | None]:
    """Returns endpoint and region of the session's profile. Raises botocore's `ProfileNotFound`."""
    own = session.get_scoped_config()
    services = session.full_config.get("services", {}).get(own.get("services", ""), {})
    endpoint = services.get("s3", {}).get("endpoint_url") or own.get("endpoint_url")
    return {"endpoint_url": endpoint, "region_name": own.get("region")}


async def secret_of(session: Any) -> object:
    """Returns the session's credentials, to compare them; None if there are none. Raises botocore's errors."""
    found = await session.get_credentials()
    return None if found is None else await found.get_frozen_credentials()
