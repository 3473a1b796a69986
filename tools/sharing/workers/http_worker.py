"""Takes records of a share group over HTTP, and prints what `work_log.py` reads: http_worker.py port topic group."""

from __future__ import annotations

import http.client
import json
import random
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import closing
from typing import Any, Final

_KINDS: Final = {"accept": 1, "release": 2, "reject": 3}
_WEIGHTS: Final = (994, 5, 1)
_PAUSE: Final = 0.1


def post(port: int, path: str, body: Mapping[str, Any]) -> tuple[int, dict[str, Any]]:
    """Returns status and answer. The status is 0 if no answer came."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        try:
            connection.request("POST", path, json.dumps(body))
            answer = connection.getresponse()
            return answer.status, json.load(answer)
        except OSError, ValueError, http.client.HTTPException:
            return 0, {}


def say(word: str, *parts: object) -> None:
    sys.stdout.write(" ".join(map(str, (word, time.time_ns() // 1000, *parts))) + "\n")
    sys.stdout.flush()


def acknowledge(port: int, group: str, records: Sequence[Mapping[str, Any]]) -> None:
    ends = list(zip(records, random.choices(list(_KINDS), _WEIGHTS, k=len(records)), strict=True))
    say("end", *(f"{record['partition']}:{record['offset']}:{_KINDS[kind]}" for record, kind in ends), ".")
    body = {name: [record["receipt"] for record, kind in ends if kind == name] for name in _KINDS}
    status, answer = post(port, f"/v1/groups/{group}/acknowledge", body)
    refused = {row["receipt"]: row["error"] for row in answer.get("refused", ())}
    for partition in {record["partition"] for record in records}:
        errors = [refused.get(record["receipt"]) for record in records if record["partition"] == partition]
        if status == http.client.OK or (refused and not any(errors)):
            say("ok", partition)
        else:
            say("no", partition, next(filter(None, errors), f"status {status}"))


def main(port: int, topic: str, group: str) -> None:
    sys.stdout.write("\nstart\n")
    while True:
        status, answer = post(port, f"/v1/groups/{group}/receive", {"topics": [topic], "max": 100, "wait_ms": 1000})
        if status != http.client.OK:
            time.sleep(_PAUSE)
        elif records := answer["records"]:
            say("got", *(f"{record['partition']}:{record['offset']}:{record['key']}" for record in records), ".")
            acknowledge(port, group, records)


if __name__ == "__main__":
    main(int(sys.argv[1]), *sys.argv[2:])
