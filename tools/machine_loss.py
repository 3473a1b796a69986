"""Takes whole machines or racks away from nine real nodes: `python -m tools.machine_loss [--racks]`.

Three machines with three nodes each, or nine single nodes in three racks, join with one command each. The topic is
created before the last ones join. Each machine or rack then loses power in turn: its processes are frozen, so that no
connection closes, and killed later. At last all are restarted in turn under a default producer.

Exit code 0: all partitions took records and a topic was created within 20 s of each loss, and no record failed.
"""

from __future__ import annotations

import base64
import json
import math
import secrets
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Annotated, Any, Final

import typer
from confluent_kafka import Producer

from tools.harness.sprawl_server import SprawlServer
from tools.harness.waiting import until

_BIN: Final = Path(sys.executable).parent
_PARTITIONS: Final = 9
_LIMIT: Final = 20.0
_WAIT_LIMIT_SECONDS: Final = 300
_RECORD_PAUSE: Final = 0.005
_IMPATIENT: Final = {"socket.timeout.ms": 3000, "request.timeout.ms": 2500, "topic.metadata.refresh.interval.ms": 1000}
"""Lets a producer measure the cluster. By default, librdkafka waits 60 s for the answer of a silent leader."""


def start_machine(directory: Path, name: str, nodes: int, options: list[str]) -> SprawlServer:
    machine = SprawlServer(directory / name, settings={"sprawl.host": name}, nodes=nodes, options=options)
    machine.start(wait=False)
    return machine


def admin(machines: list[SprawlServer], *words: str) -> str:
    """Returns the output of `sprawl-admin`. Repeats the command until it succeeds."""
    command = [str(_BIN / "sprawl-admin"), *words, "-o", "json", "-b", _bootstrap(machines)]
    deadline = time.monotonic() + _WAIT_LIMIT_SECONDS
    while (done := subprocess.run(command, capture_output=True, text=True, check=False)).returncode:
        if time.monotonic() > deadline:
            raise SystemExit(f"{' '.join(words)}: exit code {done.returncode}: {done.stdout}{done.stderr}")
        time.sleep(0.5)
    return done.stdout


def _bootstrap(machines: list[SprawlServer]) -> str:
    return ",".join(machine.bootstrap for machine in machines)


def until_active(machines: list[SprawlServer], nodes: int) -> None:
    def are_active() -> bool:
        return len(json.loads(admin(machines, "cluster", "describe"))["brokers"]) >= nodes

    until(f"{nodes} active nodes", are_active, _WAIT_LIMIT_SECONDS, pause=1)


def lose_power(struck: list[SprawlServer], others: list[SprawlServer], topic: str) -> float:
    """Returns the seconds until all partitions took a record and `topic` was created; infinity if one took none."""
    producer = Producer({"bootstrap.servers": _bootstrap(others), "log_level": 0, **_IMPATIENT})
    _write_to_all(producer)
    began = time.monotonic()
    for machine in struck:
        machine.freeze()
    taken = _write_to_all(producer)
    written = time.monotonic() - began
    admin(others, "topic", "create", topic, "--if-not-exists")
    created = time.monotonic() - began
    print(f"  {taken} of {_PARTITIONS} partitions took a record in {written:.1f} s; new topic after {created:.1f} s")
    for machine in struck:
        machine.kill()
    return created if taken == _PARTITIONS else math.inf


def _write_to_all(producer: Producer) -> int:
    errors: list[object] = []
    for partition in range(_PARTITIONS):
        producer.produce("orders", b"x", partition=partition, on_delivery=lambda error, _: errors.append(error))
    producer.flush(_WAIT_LIMIT_SECONDS)
    return errors.count(None)


@contextmanager
def producing(machines: list[SprawlServer], failures: list[object], waits: list[float]) -> Iterator[None]:
    producer = Producer({"bootstrap.servers": _bootstrap(machines), "log_level": 0})
    over = threading.Event()

    def note(error: object, message: Any) -> None:
        if error is None:
            waits.append(message.latency())
        else:
            failures.append(error)

    def produce() -> None:
        while not over.wait(_RECORD_PAUSE):
            producer.produce("orders", b"x" * 100, key=secrets.token_bytes(4), on_delivery=note)
            producer.poll(0)

    thread = threading.Thread(target=produce)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()
    failures += ["not delivered"] * producer.flush(_WAIT_LIMIT_SECONDS)


def _set_up(directory: Path, ending: ExitStack, *, racks: bool) -> dict[str, list[SprawlServer]]:
    """Returns the three machines or racks by name."""
    secret = directory / "cluster.secret"
    secret.write_bytes(base64.b64encode(secrets.token_bytes(32)))
    common = ["--secret-file", str(secret), "-s", "default.replication.factor=3", "-s", "min.insync.replicas=2"]
    units: dict[str, list[SprawlServer]] = {}
    seeds: list[str] = []
    for unit in "abc":
        units[unit] = []
        for name in [f"{unit}{number}" for number in (1, 2, 3)] if racks else [unit]:
            options = [*common, *seeds, *(["-s", f"broker.rack={unit}"] if racks else [])]
            machine = start_machine(directory, name, 1 if racks else 3, options)
            ending.callback(machine.kill)
            units[unit].append(machine)
            seeds = seeds or ["--seeds", machine.bootstrap]
        until_active(units["a"], 3 * len(units))
        admin(units["a"], "topic", "create", "orders", "--partitions", str(_PARTITIONS), "--if-not-exists")
    return units


def main(
    racks: Annotated[bool, typer.Option("--racks", help="Nine single nodes in three racks.")] = False,
    count: Annotated[int, typer.Option(help="Machines or racks that fail and restart.", min=1, max=3)] = 3,
    logs: Annotated[Path | None, typer.Option(help="Keep data and logs in this new directory.")] = None,
) -> None:
    kind = "rack" if racks else "machine"
    with ExitStack() as ending:
        directory = logs or Path(ending.enter_context(tempfile.TemporaryDirectory()))
        directory.mkdir(exist_ok=logs is None)
        units = _set_up(directory, ending, racks=racks)
        everyone = [machine for machines in units.values() for machine in machines]

        def until_may_stop(name: str) -> None:
            until_active(everyone, 9)
            admin(everyone, "cluster", "doctor", f"--{kind}", name)

        outages = []
        for name, struck in list(units.items())[:count]:
            until_may_stop(name)
            print(f"{kind} {name} loses power", flush=True)
            outages.append(lose_power(struck, [machine for machine in everyone if machine not in struck], f"no-{name}"))
            for machine in struck:
                machine.start(wait=False)
        failures: list[object] = []
        waits: list[float] = []
        with producing(everyone, failures, waits):
            for name, stopping in list(units.items())[:count]:
                until_may_stop(name)
                for machine in stopping:
                    machine.begin_stop()
                failures += [
                    f"exit code {code}" for machine in stopping if (code := machine.ended(_WAIT_LIMIT_SECONDS)) != 0
                ]
                for machine in stopping:
                    machine.start(wait=False)
            until_may_stop("c")
    for failure in failures[:5]:
        print(f"failed: {failure}")
    print(
        f"Writes and topic creation resumed within {max(outages):.1f} s of losing a {'rack' if racks else 'host'}. In "
        f"a rolling restart, {len(failures)} of {len(waits):,} sends failed, and the slowest took {max(waits):.1f} s."
    )
    raise typer.Exit(0 if max(outages) <= _LIMIT and not failures else 1)


if __name__ == "__main__":
    typer.run(main)
