"""Starts etcd, the API server and the controllers, and sends requests as their administrator."""

from __future__ import annotations

import http.client
import json
import os
import secrets
import ssl
import subprocess
from contextlib import closing
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final

from tools.harness.certificates import Authority
from tools.kubernetes.host import RigError, RigThreads, execute

API_ADDRESS: Final = "10.96.0.1"
SERVICE_RANGE: Final = "10.96.0.0/16"
NAMESPACE: Final = "trial"
CORE: Final = f"/api/v1/namespaces/{NAMESPACE}"
_ETCD: Final = "http://127.0.0.1:2379"
_CONTROLLERS: Final = "statefulset,job,disruption,endpointslice,serviceaccount,garbagecollector,pvc-protection"
Manifest = dict[str, Any]
"""An object of Kubernetes' API, or a part of one, with the API server's defaults."""


class ControlPlane:
    def __init__(self, directory: Path, threads: RigThreads, authority: Authority) -> None:
        """Returns once the namespace exists, under the Pod Security level "restricted"."""
        self._logs = directory
        self._state = directory / "control-plane"
        self._state.mkdir()
        execute("mount", "-t", "tmpfs", "state", self._state)
        self._token = secrets.token_hex()
        self._programs: dict[str, subprocess.Popen[bytes]] = {}
        self.authority = authority
        trusted = self.authority.file(self._state / "ca.pem")
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.load_verify_locations(trusted)
        self._start_api_server()
        threads.wait_for("the API server", self._is_ready, 600)
        config = self._configure_clients(trusted)
        self._start("kube-controller-manager", kubeconfig=config, controllers=_CONTROLLERS, leader_elect="false")
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.request("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})

    def request(self, method: str, path: str, body: Manifest | None = None) -> Manifest:
        """Returns an empty object if the resource does not exist. Raises `RigError`, `OSError`."""
        status, content = self._exchange(method, path, body)
        if status == HTTPStatus.NOT_FOUND:
            return {}
        if status >= HTTPStatus.BAD_REQUEST:
            raise RigError(f"{method} {path}: {status} {content.decode()}")
        answer: Manifest = json.loads(content)
        return answer

    def items(self, path: str) -> list[Manifest]:
        return list(self.request("GET", path)["items"])

    def _exchange(self, method: str, path: str, body: Manifest | None = None) -> tuple[int, bytes]:
        subtype = "strategic-merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": f"application/{subtype}"}
        with closing(http.client.HTTPSConnection(API_ADDRESS, timeout=120, context=self._tls)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read()

    def _is_ready(self) -> bool:
        for name, process in self._programs.items():
            if process.poll() is not None:
                raise RigError(f"{name} has ended: {(self._logs / f'{name}.log').read_text()[-1000:]}")
        try:
            return self._exchange("GET", "/readyz")[0] == HTTPStatus.OK
        except OSError:
            return False

    def _start_api_server(self) -> None:
        self._start("etcd", data_dir=self._state / "etcd", listen_client_urls=_ETCD, advertise_client_urls=_ETCD)
        identity = self.authority.sign("kubernetes", API_ADDRESS).pem(self._state / "server.pem")
        tokens = self._state / "tokens.csv"
        tokens.write_text(f"{self._token},rig,rig,system:masters\n")
        self._start(
            "kube-apiserver",
            etcd_servers=_ETCD,
            bind_address=API_ADDRESS,
            advertise_address=API_ADDRESS,
            secure_port=443,
            tls_cert_file=identity,
            tls_private_key_file=identity,
            token_auth_file=tokens,
            authorization_mode="RBAC",
            service_account_issuer=f"https://{API_ADDRESS}",
            service_account_key_file=identity,
            service_account_signing_key_file=identity,
            service_cluster_ip_range=SERVICE_RANGE,
        )

    def _configure_clients(self, trusted: str) -> Path:
        """Points Helm and kubectl at this API server, whatever the user has configured."""
        sections = {
            "cluster": {"server": f"https://{API_ADDRESS}", "certificate-authority": trusted},
            "user": {"token": self._token},
            "context": {"cluster": "rig", "user": "rig", "namespace": NAMESPACE},
        }
        lists = {f"{kind}s": [{"name": "rig", kind: section}] for kind, section in sections.items()}
        config = self._state / "kubeconfig"
        config.touch(0o600)
        config.write_text(json.dumps({"current-context": "rig", **lists}))
        for name in list(os.environ):
            if name.startswith(("HELM_", "XDG_")) or name.lower().endswith("_proxy"):
                del os.environ[name]
        os.environ.update(KUBECONFIG=str(config), HOME=str(self._state))
        return config

    def _start(self, program: str, **options: object) -> None:
        flags = [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]
        with (self._logs / f"{program}.log").open("wb") as log:
            self._programs[program] = subprocess.Popen([program, *flags], stdout=log, stderr=log)
