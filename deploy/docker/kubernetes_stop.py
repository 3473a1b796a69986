# ruff: noqa: TID251, T201, S603, S607
"""The stop hook of the chart's pods: `python kubernetes_stop.py SECONDS`.

A pod that goes for good, because its stateful set has become smaller, first moves its replicas to the other pods. Any
other pod waits until the controller grants its stop. The hook is no veto: Kubernetes stops the pod when it ends, with
any exit code. So it uses all SECONDS while waiting can help. No pod waits if all pods stop.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
import urllib.error
from collections.abc import Callable
from http import HTTPStatus
from pathlib import Path

from entrypoint import DATA
from kubernetes_secret import in_this_pod

SIZE = Path("/etc/sprawl/size/replicas")
NOT_YET, NO_ANSWER = 7, 5
ROUND_SECONDS = 60
UNINSTALLED = (HTTPStatus.NOT_FOUND, HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)


def wanted_pods(name: str) -> int:
    """Returns the size of the stateful set; 0 if all pods stop.

    The config map is only the second choice: the kubelet refreshes it late, and `kubectl scale` does not change it.
    """
    try:
        return int(in_this_pod("/apis/apps/v1", "statefulsets").ask("GET", f"/{name}/scale")["spec"].get("replicas", 0))
    except OSError as problem:
        is_uninstalled = isinstance(problem, urllib.error.HTTPError) and problem.code in UNINSTALLED
        pods = 0 if is_uninstalled else int(SIZE.read_text())
        print(f"the size of stateful set {name} cannot be read: {problem}; assuming {pods} pods", file=sys.stderr)
        return pods


def prepare(
    number: int,
    pods: Callable[[], int],
    prepare_stop: Callable[..., int],
    seconds: float,
    now: Callable[[], float] = time.monotonic,
) -> int:
    """Returns the last exit code of `prepare_stop`. Reads the size in each round, because it may change."""
    deadline = now() + seconds
    while size := pods():
        began = now()
        wait = max(0, min(ROUND_SECONDS, deadline - began))
        if size <= number:
            code = prepare_stop("--leave", f"--data-dir={os.environ.get('KAFKA_LOG_DIRS', DATA)}", f"--wait={wait}")
            waiting_can_help = code in (NOT_YET, NO_ANSWER)
        else:
            code = prepare_stop(f"--wait={wait}")
            waiting_can_help = code != 0 and now() - began >= wait  # the command ends earlier if it cannot tell
        if not waiting_can_help or now() >= deadline:
            return code
    return 0


def run_prepare_stop(*flags: str) -> int:
    address = os.environ.get("SPRAWL_HTTP_LISTENER", "0.0.0.0:9644").replace("0.0.0.0:", "127.0.0.1:")
    code = subprocess.call(["sprawl", "prepare-stop", f"--http={address}", *flags])
    time.sleep(5)  # before the next attempt, or until the services have dropped this pod
    return code


def write_to_log() -> None:
    """Sends all output to the container's log, because Kubernetes shows the output of a hook only after a failure."""
    try:
        log = os.open("/proc/1/fd/2", os.O_WRONLY | os.O_APPEND)
    except OSError as problem:  # process 1 is another user's if the pod shares its process namespace
        print(f"the container's log cannot be opened: {problem}", file=sys.stderr)
        return
    for stream in (sys.stdout, sys.stderr):
        os.dup2(log, stream.fileno())


if __name__ == "__main__":
    write_to_log()
    release, _, ordinal = os.environ["POD_NAME"].rpartition("-")
    sys.exit(prepare(int(ordinal), lambda: wanted_pods(release), run_prepare_stop, float(sys.argv[1])))
