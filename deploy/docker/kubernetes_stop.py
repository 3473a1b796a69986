# ruff: noqa: TID251, T201, S603, S607
"""The stop hook of the chart's pods: `python kubernetes_stop.py SECONDS`.

A pod that goes for good, because its stateful set has become smaller, first moves its replicas to the other pods. Any
other pod waits until the controller grants its stop. The hook is no veto: Kubernetes stops the pod when it ends, with
any exit code. So it uses all SECONDS while waiting can help. No pod waits if all pods stop.
"""

from __future__ import annotations

import base64
import json
import os
import subprocess
import sys
import time
import urllib.error
from collections.abc import Callable, Iterator
from http import HTTPStatus
from http.client import HTTPException
from pathlib import Path

from entrypoint import DATA
from kubernetes_secret import in_this_pod

SIZE = Path("/etc/sprawl/size/replicas")
NOT_YET, NO_ANSWER = 7, 5
ROUND_SECONDS = 60
REFUSALS, REFUSAL_PAUSE = 3, 2.0
"""An API server that starts may refuse a valid account for a moment."""
CLOCK_MARGIN = 60


def wanted_pods(name: str) -> int | None:
    """Returns the size of the stateful set, 0 after an uninstall, and None if the API server does not tell.

    An uninstall also deletes the pod's account and role. So a lasting refusal shows it, but only with a token that is
    still valid: the kubelet does not renew the token of a terminating pod.
    """
    for _ in range(REFUSALS):
        try:
            sets = in_this_pod("/apis/apps/v1", "statefulsets")
            return int(sets.ask("GET", f"/{name}/scale")["spec"].get("replicas", 0))
        except (OSError, HTTPException, ValueError, KeyError) as problem:
            print(f"cannot read the replica count of StatefulSet {name}: {problem}", file=sys.stderr)
            status = problem.code if isinstance(problem, urllib.error.HTTPError) else None
        if status == HTTPStatus.NOT_FOUND:
            return 0
        if status not in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN) or not is_unexpired(sets.token):
            return None
        time.sleep(REFUSAL_PAUSE)
    return 0


def is_unexpired(token: str) -> bool:
    """Returns False for a token that does not tell its end."""
    try:
        return bool(
            json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))["exp"] > time.time() + CLOCK_MARGIN
        )
    except ValueError, LookupError:
        return False


def known_sizes(pods: Callable[[], int | None]) -> Iterator[int]:
    """Yields the size that was told last, until it is 0.

    The config map counts only before the first answer: the kubelet refreshes it late, and `kubectl scale` never.
    """
    size = None
    while (answer := pods()) != 0:
        size = answer or size or int(SIZE.read_text())
        if not size:
            return
        yield size


def prepare(
    number: int,
    pods: Callable[[], int | None],
    prepare_stop: Callable[..., int],
    seconds: float,
    now: Callable[[], float] = time.monotonic,
) -> int:
    """Returns the last exit code of `prepare_stop`. Reads the size in each round, because it may change."""
    deadline = now() + seconds
    for size in known_sizes(pods):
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
