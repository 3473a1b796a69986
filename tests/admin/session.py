"""Runs `sprawl-admin` commands against a broker in the test's process."""

from __future__ import annotations

from click.testing import CliRunner, Result

from sprawl.admin import cli
from sprawl.testing import Cluster
from sprawl_protocol.message import Request, Response


class Session:
    """Answers with what the test gave, by type; remembers the questions."""

    timeout_ms = 1000

    def __init__(self, *answers: Response) -> None:
        self._answers = {type(answer): answer for answer in answers}
        self.asked: list[Request] = []

    async def ask[R: Response](self, message: Request, answer: type[R]) -> R:
        self.asked.append(message)
        found = self._answers[answer]
        assert isinstance(found, answer)
        return found


def run_topic_command(cluster: Cluster, *words: str, given: str | bytes | None = None, **environment: str) -> Result:
    where = ["--bootstrap-server", cluster.bootstrap_servers, "--timeout", "60"]
    return CliRunner().invoke(cli.app, ["topic", *words, *where], input=given, env=environment)
