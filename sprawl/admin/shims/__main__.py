"""`python -m sprawl.admin.shims NAME FLAGS...`: what an installed shim runs."""

from __future__ import annotations

import signal
import sys
from typing import NoReturn

import click

from sprawl.admin.errors import INTERRUPTED, CommandExit
from sprawl.admin.output import accept_all_characters
from sprawl.admin.shims import api_versions, configs, console, consumer_groups, topics
from sprawl.base.runtime import collector
from sprawl.operations.errors import REFUSED, USAGE

COMMANDS = {
    "kafka-broker-api-versions": api_versions.main,
    "kafka-topics": topics.main,
    "kafka-configs": configs.main,
    "kafka-consumer-groups": consumer_groups.main,
    "kafka-get-offsets": topics.get_offsets,
    "kafka-console-producer": console.produce,
    "kafka-console-consumer": console.consume,
}


def main(words: list[str]) -> int:
    if not words or words[0] not in COMMANDS:
        click.echo(f"Error: one of {', '.join(COMMANDS)}", err=True)
        return USAGE
    try:
        COMMANDS[words[0]](words[1:])
    except CommandExit as leaving:
        return leaving.exit_code
    except KeyboardInterrupt:
        return INTERRUPTED
    except BrokenPipeError:  # `head` has seen enough, which is no failure for Kafka's commands
        sys.stdout = None  # or Python would flush it once more, and complain
    except OSError as problem:  # the disk under standard output is full
        sys.stdout = None
        click.echo(f"Error: {problem}", err=True)
        return REFUSED
    return 0


def run() -> NoReturn:
    """Runs the command that an installed shim names. SIGTERM ends it like Ctrl-C: `timeout 5 kafka-console-consumer`
    commits what it has read, and leaves its group."""
    collector.tune_for_command()
    accept_all_characters()
    signal.signal(signal.SIGTERM, _interrupt)
    sys.exit(main(sys.argv[1:]))


def _interrupt(*_: object) -> None:
    """Interrupts this process with SIGINT.

    Raises `KeyboardInterrupt` directly if SIGINT is ignored, as it is in a script's background jobs.
    """
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        raise KeyboardInterrupt
    signal.raise_signal(signal.SIGINT)


if __name__ == "__main__":
    run()
