"""Lists the brokers for Prometheus HTTP service discovery. An offline broker stays listed until it is unregistered."""

from __future__ import annotations

import json
from collections.abc import Iterator
from urllib.parse import urlsplit

from sprawl.base.config.listeners import address, is_loopback
from sprawl.base.reporting.http import HttpPage
from sprawl.cluster.metadata.addresses import host_label, http_url, peer_address
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.node.listeners import WILDCARDS


def targets_page(image: MetadataImage | None, machine: str) -> HttpPage:
    """Returns the scrape targets for Prometheus, which keeps its previous targets after an error.

    `machine` is this broker's host.
    """
    if image is None or not image.brokers:
        return HttpPage(503, "text/plain; charset=utf-8", b"this node does not know the cluster yet\n")
    groups = [{"targets": [target], "labels": {"__scheme__": scheme}} for scheme, target in _targets(image, machine)]
    return HttpPage(200, "application/json", json.dumps(groups).encode() + b"\n")


def _targets(image: MetadataImage, machine: str) -> Iterator[tuple[str, str]]:
    """Yields the targets. Another host's loopback address is replaced, because it would point back to this host."""
    for _, broker in sorted(image.brokers.items()):
        url, peer = urlsplit(http_url(broker)), peer_address(broker)
        if url.port and peer is not None:
            host = url.hostname or ""
            if host in WILDCARDS or (is_loopback(host) and host_label(broker) != machine):
                host = peer.host
            yield url.scheme, address(host, url.port)
