"""`kafka-broker-api-versions`: lists the APIs of each broker. Compose files use it as a health check."""

from __future__ import annotations

from collections.abc import Sequence

import click

from sprawl.admin.session import Session, run
from sprawl.admin.shims.flags import parser, target_of
from sprawl.base.config.listeners import address
from sprawl.base.wire.client import VersionRange
from sprawl_protocol.api import ApiKey
from sprawl_protocol.messages import REQUESTS


def main(words: Sequence[str]) -> None:
    given = parser("kafka-broker-api-versions").parse_args(words)

    async def work(session: Session) -> list[str]:
        lines = []
        for broker in await session.brokers():
            host, port = await session.address(broker)
            offered = ",\n\t".join(
                version_line(key, each) for key, each in sorted((await session.versions(broker)).items())
            )
            lines.append(f"{address(host, port)} (id: {broker} rack: null isFenced: false) -> (\n\t{offered}\n)")
        return lines

    for line in run(target_of(given), work):
        click.echo(line)


def version_line(key: int, offered: VersionRange) -> str:
    """Formats an API's version range. "usable" is the newest version that both sides support."""
    span = str(offered.lowest) if offered.lowest == offered.highest else f"{offered.lowest} to {offered.highest}"
    request = REQUESTS.get(ApiKey(key)) if key in set(ApiKey) else None
    if request is None:
        return f"UNKNOWN({key}): {span}"
    newest, minimum = min(request.MAX_VERSION, offered.highest), max(request.MIN_VERSION, offered.lowest)
    usable = newest if newest >= minimum else "none"
    return f"{request.__name__.removesuffix('Request')}({key}): {span} [usable: {usable}]"
