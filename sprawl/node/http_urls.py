"""Finds the addresses at which the brokers serve HTTP, for Prometheus and for links between consoles."""

from __future__ import annotations

from urllib.parse import SplitResult, urlsplit

from sprawl.base.config.listeners import address, is_loopback
from sprawl.cluster.metadata.addresses import host_label, http_url, peer_address
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.node.listeners import WILDCARDS


def http_urls(image: MetadataImage, machine: str) -> dict[int, SplitResult]:
    """Returns the brokers' URLs. Another host's loopback address is replaced, because it would lead to this host."""
    urls = {}
    for node, broker in sorted(image.brokers.items()):
        url, peer = urlsplit(http_url(broker)), peer_address(broker)
        if url.port and peer is not None:
            host = url.hostname or ""
            if host in WILDCARDS or (is_loopback(host) and host_label(broker) != machine):
                host = peer.host
            urls[node] = url._replace(netloc=address(host, url.port))
    return urls
