"""Prints an honest client's latency and the broker's memory, without and beside hostile clients.

The honest client sends its records in turn to the attacked broker and to one that is left alone. So both figures are of
the same seconds, and whatever else the machine does counts for both, the hostile clients' own CPU time included.

Exit code 1 if a limit is exceeded.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import psutil
from rich.console import Console
from rich.table import Table

from tools.arguments import program_parser, run_program
from tools.harness.ports import leased_port
from tools.harness.sprawl_server import SprawlServer
from tools.hostile import requests
from tools.hostile.attacks import Attack, under_attack
from tools.hostile.honest_client import HonestClient
from tools.hostile.measures import HostileLimits, Measure, p99

_PAUSE_SECONDS: Final = 0.002
_WARM_SECONDS: Final = 1.0
_USERS: Final = " ".join(f'user_{name}="{password}"' for name, password in requests.PASSWORDS.items())


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.hostile", __doc__)
    parser.add_argument("--slow", type=int, default=500, help="Slow connections. Each takes an open file.")
    parser.add_argument("--flood", type=int, default=20, help="Clients that connect again and again without a login.")
    parser.add_argument("--bombs", type=int, default=2, help="Clients that send batches which become 1 GiB.")
    parser.add_argument("--prefixes", type=int, default=20, help="Clients that announce requests of 1 GiB.")
    parser.add_argument("--set", dest="settings", metavar="SET", action="append", help="NAME=VALUE for the broker.")
    parser.add_argument("--seconds", type=float, default=5.0, help="Time of each measurement.")
    parser.add_argument(
        "--latency-ratio", type=float, default=2.0, help="Limit of the honest client's p99, as a ratio."
    )
    parser.add_argument("--memory-percent", type=float, default=10.0, help="Limit of the additional memory.")
    return parser


def main(
    *,
    slow: int,
    flood: int,
    bombs: int,
    prefixes: int,
    settings: list[str] | None,
    seconds: float,
    latency_ratio: float,
    memory_percent: float,
) -> None:
    """Start two brokers on 127.0.0.1, attack one of them, and compare what an honest client gets."""
    clients = {
        Attack.SLOW_BEFORE_LOGIN: slow,
        Attack.SLOW_AFTER_LOGIN: slow,
        Attack.FLOOD: flood,
        Attack.BOMBS: bombs,
        Attack.PREFIXES: prefixes,
    }
    extra = dict(each.split("=", 1) for each in settings or ())
    limits = HostileLimits(latency_ratio, memory_percent)
    table = Table("beside the honest client", "p99, ms", "login, ms", "memory, MB", "beyond the limits")
    failed = False
    with _broker(extra) as control:
        for attack, count in clients.items():
            if not count:
                continue
            with _broker(extra) as broker:  # a new one, so that none inherits memory from another attack
                quiet, attacked = _measure(control, broker, attack, count, seconds)
            print(f"{count:,} {attack.value}: {quiet}, {attacked}", flush=True)
            exceeded = limits.exceeded(quiet, attacked)
            failed = failed or bool(exceeded)
            idle = f"{count:,} {Attack.NONE.value}" if attack is Attack.SLOW_AFTER_LOGIN else "nothing"
            table.add_row(idle, *_shown(quiet), "")
            table.add_row(f"{count:,} {attack.value}", *_shown(attacked), "; ".join(exceeded) or "no", end_section=True)
    Console().print(table)
    raise SystemExit(int(failed))


@contextmanager
def _broker(extra: dict[str, str]) -> Iterator[SprawlServer]:
    port = leased_port()
    settings = {
        "listeners": f"SASL_PLAINTEXT://{requests.HOST}:{port}",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.jaas.config": f"org.apache.kafka.common.security.plain.PlainLoginModule required {_USERS};",
        "sprawl.insecure": "true",
        **extra,
    }
    with (
        tempfile.TemporaryDirectory() as directory,
        SprawlServer(Path(directory), port=port, settings=settings) as broker,
    ):
        with HonestClient(port) as client:
            client.ask(requests.topics())
            client.ask(requests.many_records())
        yield broker


def _measure(
    control: SprawlServer, broker: SprawlServer, attack: Attack, clients: int, seconds: float
) -> tuple[Measure, Measure]:
    """Returns what the honest client gets from `control` and from the attacked broker."""
    process = psutil.Process(broker.pid)
    with HonestClient(control.port) as beside, HonestClient(broker.port) as client:
        _in_turn(beside, client, process, _WARM_SECONDS)
        if attack is Attack.SLOW_AFTER_LOGIN:  # users may have many connections; slow ones must not cost more
            with under_attack(Attack.NONE, broker.port, clients):
                *_, memory = _in_turn(beside, client, process, _WARM_SECONDS)
        else:
            *_, memory = _in_turn(beside, client, process, _WARM_SECONDS)
        with under_attack(attack, broker.port, clients):
            alone, attacked, maximum = _in_turn(beside, client, process, seconds)
            quiet_login, login = _login_ms(control.port), _login_ms(broker.port)
    return Measure(p99(alone) * 1000, quiet_login, memory), Measure(p99(attacked) * 1000, login, maximum)


def _in_turn(
    beside: HonestClient, client: HonestClient, process: psutil.Process, seconds: float
) -> tuple[list[float], list[float], float]:
    """Returns the latencies of both clients, and the most memory of the process in MB."""
    alone, attacked, maximum = [], [], 0
    end = time.perf_counter() + seconds
    while time.perf_counter() < end:
        alone.append(beside.latency())
        time.sleep(_PAUSE_SECONDS)
        attacked.append(client.latency())
        maximum = max(maximum, process.memory_info().rss)
        time.sleep(_PAUSE_SECONDS)
    return alone, attacked, maximum / 1e6


def _login_ms(port: int) -> float:
    began = time.perf_counter()
    with HonestClient(port):
        return (time.perf_counter() - began) * 1000


def _shown(measure: Measure) -> list[str]:
    return [f"{measure.p99_ms:.1f}", f"{measure.login_ms:.1f}", f"{measure.memory_mb:.0f}"]


if __name__ == "__main__":
    run_program(main, command_line())
