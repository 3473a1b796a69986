# ruff: noqa: TID251, S310, PTH123
"""Makes the cluster's secret in Kubernetes unless it is there, and writes it to a file.

Each pod runs this first. A secret in the chart itself would be made anew whenever the chart is rendered without the
cluster at hand, as Argo CD does with each sync, and nodes with different secrets do not recognize each other.

    python kubernetes_secret.py NAME FILE
"""

from __future__ import annotations

import base64
import json
import os
import ssl
import sys
import urllib.error
import urllib.request
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any

ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
TIMEOUT = 30.0
_TYPES = {"PATCH": "application/merge-patch+json"}


@dataclass(frozen=True)
class Resources:
    """The resources of one kind in one namespace, by default secrets."""

    url: str
    token: str
    context: ssl.SSLContext | None = None

    def get(self, name: str) -> str | None:
        try:
            found = self.ask("GET", f"/{name}")
        except urllib.error.HTTPError as problem:
            if problem.code == HTTPStatus.NOT_FOUND:
                return None
            raise
        return base64.b64decode(found["data"]["secret"]).decode()

    def create(self, name: str, value: str) -> None:
        """Nothing where another pod was faster."""
        data = {"secret": base64.b64encode(value.encode()).decode()}
        body = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "type": "Opaque", "data": data}
        try:
            self.ask("POST", "", json.dumps(body).encode())
        except urllib.error.HTTPError as problem:
            if problem.code != HTTPStatus.CONFLICT:
                raise

    def ask(self, method: str, path: str, body: bytes | None = None, kind: str = "") -> Any:
        """`kind` is the type of the body."""
        kind = kind or _TYPES.get(method, "application/json")
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        request = urllib.request.Request(self.url + path, body, headers, method=method)
        with urllib.request.urlopen(request, timeout=TIMEOUT, context=self.context) as answer:
            return json.load(answer)


def ensured(secrets: Resources, name: str) -> str:
    """The secret that all pods have."""
    found = secrets.get(name)
    if found is None:
        secrets.create(name, base64.b64encode(os.urandom(32)).decode())
        found = secrets.get(name)
    if found is None:
        raise SystemExit(f"the secret {name} was deleted right after its creation: check whether a tool prunes it")
    return found


def zone_of(machines: Resources, name: str, label: str) -> str:
    """Returns the label of a machine; empty if it has none."""
    return str(machines.ask("GET", f"/{name}")["metadata"].get("labels", {}).get(label, ""))


def in_this_pod(group: str = "/api/v1", kind: str = "secrets") -> Resources:
    with open(f"{ACCOUNT}/token") as token, open(f"{ACCOUNT}/namespace") as namespace:
        host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"]
        server = f"https://{f'[{host}]' if ':' in host else host}:{port}"
        url = f"{server}{group}/nodes" if kind == "nodes" else f"{server}{group}/namespaces/{namespace.read()}/{kind}"
        context = ssl.create_default_context(cafile=f"{ACCOUNT}/ca.crt")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the authorities of older clusters have no key identifier
        return Resources(url, token.read(), context)


def main() -> None:
    name, path = sys.argv[1:]
    secret = ensured(in_this_pod(), name)
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
        file.write(secret + "\n")


if __name__ == "__main__":
    main()
