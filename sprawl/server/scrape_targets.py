"""Lists the brokers for Prometheus HTTP service discovery. An offline broker stays listed until it is unregistered."""

from __future__ import annotations

import json

from sprawl.base.reporting.http import HttpPage
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.node.http_urls import http_urls


def targets_page(image: MetadataImage | None, machine: str) -> HttpPage:
    """Returns the scrape targets for Prometheus, which keeps its previous targets after an error.

    `machine` is this broker's host.
    """
    if image is None or not image.brokers:
        return HttpPage(503, "text/plain; charset=utf-8", b"this node does not know the cluster yet\n")
    urls = http_urls(image, machine).values()
    groups = [{"targets": [url.netloc], "labels": {"__scheme__": url.scheme}} for url in urls]
    return HttpPage(200, "application/json", json.dumps(groups).encode() + b"\n")
