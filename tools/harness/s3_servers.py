"""Runs a real SeaweedFS or Ceph on loopback for tests, with the same credentials as `minio.py`.

Neither sends telemetry: it is turned off in SeaweedFS, and Ceph runs without the manager daemon that would send it.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import urllib.error
import urllib.request
import uuid
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from tools.harness.ports import leased_port, leased_ports
from tools.harness.waiting import until
from tools.minio import SECRET, USER

CEPH_PROGRAMS: Final = ("ceph", "ceph-mon", "ceph-osd", "monmaptool", "radosgw", "radosgw-admin")
_HOST: Final = "127.0.0.1"
_START_SECONDS: Final = 180.0
_OSD_PORTS: Final = 12
_CEPH_CONF: Final = """\
[global]
fsid = {fsid}
mon host = v2:{host}:{monitor_port}
public addr = {host}
cluster addr = {host}
ms bind msgr1 = false
ms bind port min = {first_osd_port}
ms bind port max = {last_osd_port}
auth cluster required = none
auth service required = none
auth client required = none
ms mon client mode = crc
run dir = {directory}
crash dir = {directory}
log file = {directory}/$name.log
admin socket =
mon cluster log file = {directory}/cluster.log
mon data = {directory}/mon
mon data avail crit = 1
osd data = {directory}/osd
osd objectstore = memstore
osd pool default size = 1
osd pool default pg num = 1
osd pool default pgp num = 1
osd pool default pg autoscale mode = off
osd crush chooseleaf type = 0
rgw data = {directory}
rgw frontends = beast endpoint={host}:{s3_port}
"""


@contextmanager
def seaweedfs(directory: Path) -> Iterator[str]:
    """Yields the S3 endpoint of a single-process SeaweedFS."""
    directory.mkdir(parents=True)
    identity = {
        "name": USER,
        "credentials": [{"accessKey": USER, "secretKey": SECRET}],
        "actions": ["Admin", "Read", "Write", "List"],
    }
    (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
    ports = {part: leased_port() for part in ("master", "volume", "filer", "s3")}
    command = ["weed", f"-logdir={directory}", "server", f"-dir={directory}", f"-ip={_HOST}", f"-ip.bind={_HOST}"]
    for part, port in ports.items():
        command += [f"-{part}.port={port}", f"-{part}.port.grpc={leased_port()}"]
    command += ["-s3", f"-s3.config={directory}/s3.json", "-s3.port.iceberg=0", "-master.telemetry=false"]
    command += ["-master.volumeSizeLimitMB=64", "-volume.max=100", "-volume.minFreeSpace=0"]
    with _daemon(command, directory) as server:
        yield _wait_for_endpoint(server, ports["s3"], directory)


@contextmanager
def ceph(directory: Path) -> Iterator[str]:
    """Yields the S3 endpoint of a Ceph cluster with one monitor, one in-memory OSD and one gateway."""
    (directory / "osd").mkdir(parents=True)
    fsid, monitor_port, s3_port, first_osd_port = uuid.uuid4(), leased_port(), leased_port(), leased_ports(_OSD_PORTS)
    (directory / "ceph.conf").write_text(
        _CEPH_CONF.format(
            fsid=fsid,
            host=_HOST,
            directory=directory,
            monitor_port=monitor_port,
            s3_port=s3_port,
            first_osd_port=first_osd_port,
            last_osd_port=first_osd_port + _OSD_PORTS - 1,
        )
    )
    conf = ("--conf", f"{directory}/ceph.conf")

    def run(*command: str) -> None:
        with (directory / "server.log").open("ab") as log:
            subprocess.run(command, stdout=log, stderr=log, check=True, timeout=_START_SECONDS)

    monmap = f"{directory}/monmap"
    run("monmaptool", *conf, "--create", "--fsid", str(fsid), "--addv", "a", f"[v2:{_HOST}:{monitor_port}]", monmap)
    run("ceph-mon", *conf, "--id", "a", "--mkfs", "--monmap", monmap)
    with ExitStack() as daemons:
        daemons.enter_context(_daemon(["ceph-mon", *conf, "--id", "a", "-f"], directory))
        run("ceph", *conf, "osd", "create")
        run("ceph-osd", *conf, "--id", "0", "--mkfs")
        daemons.enter_context(_daemon(["ceph-osd", *conf, "--id", "0", "-f"], directory))
        user = ("--uid", USER, "--display-name", USER, "--access-key", USER, "--secret-key", SECRET)
        run("radosgw-admin", *conf, "user", "create", *user)
        gateway = daemons.enter_context(_daemon(["radosgw", *conf, "-f"], directory))
        yield _wait_for_endpoint(gateway, s3_port, directory)


@contextmanager
def _daemon(command: Sequence[str], directory: Path) -> Iterator[subprocess.Popen[bytes]]:
    with (directory / "server.log").open("ab") as log:
        process = subprocess.Popen(
            command, cwd=directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )
    try:
        yield process
    finally:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def _wait_for_endpoint(server: subprocess.Popen[bytes], port: int, directory: Path) -> str:
    endpoint = f"http://{_HOST}:{port}"
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def responds() -> bool:
        if server.poll() is not None:
            raise RuntimeError(f"the store exited with code {server.returncode}: see {directory}/server.log")
        try:
            direct.open(endpoint, timeout=2).close()
        except urllib.error.HTTPError as rejection:  # the request has no credentials
            rejection.close()
            return rejection.code < 500
        except OSError:
            return False
        return True

    until(f"a response from {endpoint} (see {directory}/server.log)", responds, _START_SECONDS, pause=0.2)
    return endpoint
