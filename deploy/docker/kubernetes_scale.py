"""Sets the number of pods of a stateful set: `python kubernetes_scale.py NAME PODS [--if-alone]`.

The chart lets the controller call it as `sprawl.autoscale.command`. The first pod calls it with `--if-alone`, which
changes the number only if it is 1. That is what Kubernetes takes where a manifest has no number. The service account of
the pod may change no other stateful set.
"""

from __future__ import annotations

import json
import sys
import urllib.error
from http import HTTPStatus

from kubernetes_secret import Resources, in_this_pod

PLACE = "/spec/replicas"


def main() -> None:
    name, pods, *alone = sys.argv[1:]
    scale = in_this_pod("/apis/apps/v1", "statefulsets")
    if alone:
        start_others(scale, name, int(pods))
    else:
        resize(scale, name, int(pods), "" if sys.stdin.isatty() else sys.stdin.readline())


def resize(scale: Resources, name: str, pods: int, order: str) -> None:
    """`order` is the controller's JSON, or empty. The controller counts nodes, and a pod's node may be unregistered."""
    if order and json.loads(order)["leaving"] != pods:
        present = scale.ask("GET", f"/{name}/scale")["spec"]["replicas"]
        if pods < present:
            sys.exit(f"{name} keeps its {present} pods, because scaling to {pods} would remove an undrained broker")
    scale.ask("PATCH", f"/{name}/scale", json.dumps({"spec": {"replicas": pods}}).encode())


def start_others(scale: Resources, name: str, pods: int) -> None:
    changes = [{"op": "test", "path": PLACE, "value": 1}, {"op": "replace", "path": PLACE, "value": pods}]
    try:
        scale.ask("PATCH", f"/{name}/scale", json.dumps(changes).encode(), "application/json-patch+json")
    except urllib.error.HTTPError as problem:
        if problem.code != HTTPStatus.UNPROCESSABLE_ENTITY:  # the number is another one
            raise


if __name__ == "__main__":
    main()
