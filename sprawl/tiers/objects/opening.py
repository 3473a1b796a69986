"""Opens the object store at `sprawl.tier.url`, without sending a request; `probe` does that.

A broker runs the store's client in a separate process, and never imports it. A command imports it only on use.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from sprawl.base.runtime import Runtime
from sprawl.tiers.objects.contract import Backend, Policy
from sprawl.tiers.objects.directory import Directory
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.urls import BucketAt, DirectoryAt, parse_url

OpenStore = Callable[[str, Runtime], Awaitable[ObjectStore]]


async def open_store(url: str, runtime: Runtime, policy: Policy | None = None) -> ObjectStore:
    """Opens a store for a broker.

    Raises `BadUrl`, and `WrongCredentials` if the environment names an unknown profile.
    """
    location = parse_url(url)
    if isinstance(location, DirectoryAt):
        return ObjectStore(Directory(location.path, runtime), runtime, policy)
    from sprawl.tiers.objects.client_proxy import ClientProxy

    backend = ClientProxy(location)
    await backend.open()
    return ObjectStore(backend, runtime, policy)


async def open_store_here(url: str, runtime: Runtime, policy: Policy | None = None) -> ObjectStore:
    """Opens a store in this process, for a command whose event loop may block. Raises the errors of `open_store`."""
    location = parse_url(url)
    if isinstance(location, DirectoryAt):
        return await open_store(url, runtime, policy)
    backend = await runtime.in_thread(lambda: new_client(location, runtime))
    return ObjectStore(backend, runtime, policy)


def new_client(location: BucketAt, runtime: Runtime) -> Backend:
    """Imports the library of the bucket's cloud, which blocks for a while. Raises `WrongCredentials`."""
    if location.scheme == "gs":
        from sprawl.tiers.objects.gcs import GoogleCloudStorage

        return GoogleCloudStorage(location, runtime)
    if location.scheme == "az":
        from sprawl.tiers.objects.azure_blobs import AzureBlobs

        return AzureBlobs(location, runtime)
    from sprawl.tiers.objects.s3 import S3

    return S3(location.bucket, location.prefix, runtime, profile=location.profile)
