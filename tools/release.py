"""`make release`: builds the files of a release, and tries its wheel in a new environment.

The environment has the libraries of the container, at the versions of the lock file. The list of components describes
this environment, and the libraries that the console carries.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import venv
from collections.abc import Iterable
from contextlib import chdir
from importlib.metadata import PackageMetadata, distributions
from pathlib import Path
from typing import Any, Final

from sprawl import __version__
from tools.compiled import SWITCH, TRAINED, compiled_build, obstacle
from tools.harness.sprawl_server import SprawlServer

_TOP: Final = Path(__file__).parents[1]
_EXTRAS: Final = "azure,gcs,otel,sql"
_JOB_PROGRAM: Final = """
import sys, threading
sys.path.insert(0, sys.argv[1])
from sprawl_worker import Queue
queue, done = Queue(sys.argv[2], "jobs"), threading.Event()
queue.create()
queue.send("resize")
queue.work(lambda job: (print(job.value.decode()), done.set()), stop=done, idle_timeout=60)
"""
VENDORED: Final = {"preact": ("11.3", "MIT"), "htm": ("3.1", "Apache-2.0"), "uplot": ("1.6.32", "MIT")}
"""Version and licence of the libraries in `sprawl/server/console/static/vendor`."""


_PERMISSIVE: Final = frozenset(
    {
        *(
            "0BSD",
            "Apache-2.0",
            "BSD-2-Clause",
            "BSD-3-Clause",
            "CC0-1.0",
            "CNRI-Python",
            "ISC",
            "MIT",
            "MIT-0",
            "PSF-2.0",
            "Zlib",
        ),
        *("Apache Software License", "BSD", "BSD License", "ISC License (ISCL)", "MIT License", "Public Domain"),
        "Python Software Foundation License",
    }
)
"""Licences that any library may have, as SPDX and as PyPI's classifiers name them."""
COPYLEFT: Final = {"crc32c": "LGPL", "certifi": "MPL"}
"""Libraries with another licence. docs/packaging.md names each of them."""


def _run(*command: str | Path, cwd: Path = _TOP) -> str:
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    return subprocess.run(command, cwd=cwd, env=environment, check=True, stdout=subprocess.PIPE, text=True).stdout


def build_packages(out: Path) -> Path:
    """Builds the source archive, the wheels and the chart. Returns the broker's wheel: the compiled one, if any."""
    build = (sys.executable, "-m", "hatchling", "build", "--directory", out)
    _run("env", f"{SWITCH}=0", *build)
    (wheel,) = out.glob("sprawl_broker-*.whl")
    if reason := obstacle():
        print(f"The release has no compiled wheel, because {reason}.")
    else:
        compiled_build(trained=True)  # raises, where a wheel would be left plain
        _run("env", f"{SWITCH}={TRAINED}", *build, "--target", "wheel")
        (wheel,) = set(out.glob("sprawl_broker-*.whl")) - {wheel}
    for project in ("deploy/testing", "deploy/worker"):
        _run(*build, "--target", "wheel", cwd=_TOP / project)
    with tarfile.open(out / f"sprawl-{__version__}.tgz", "w:gz") as chart:
        chart.add(_TOP / "deploy/helm/sprawl", "sprawl")
    return wheel


def _install(wheel: Path, home: Path) -> None:
    venv.create(home, symlinks=True)
    pip = (sys.executable, "-m", "pip", "--quiet", "--python", home / "bin/python")
    _run(*pip, "install", "--no-compile", "--constraint", _TOP / "deploy/constraints.txt", f"{wheel}[{_EXTRAS}]")


def _try_main_job(home: Path, worker_wheel: Path) -> None:
    """Starts the installed broker, writes, reads and queries records, and runs a job. Raises if a result is wrong."""
    with chdir(home), SprawlServer(home, program=home / "bin/sprawl") as node:

        def admin(*arguments: str) -> str:
            return _run(home / "bin/sprawl-admin", *arguments, "--bootstrap-server", node.bootstrap, cwd=home)

        admin("topic", "create", "orders")
        for amount in ("12.5", "30"):
            admin("topic", "produce", "orders", "--value", f'{{"amount": {amount}}}')
        records = admin("topic", "consume", "orders")
        total = admin("sql", "SELECT sum(amount) FROM orders", "--http", f"127.0.0.1:{node.http_port}")
        job = run_job(worker_wheel, node.http_port)
    if "12.5" not in records or "42.5" not in total or job != "resize":
        raise RuntimeError(f"the installed broker gives wrong answers:\n{records}\n{total}\n{job}")


def run_job(worker_wheel: Path, http_port: int) -> str:
    """Sends and runs a job with only this wheel and the standard library. Returns the job's value."""
    url = f"sprawl://127.0.0.1:{http_port}"
    return _run(sys.executable, "-I", "-S", "-c", _JOB_PROGRAM, worker_wheel, url).strip()


def with_vendored(components: dict[str, Any]) -> dict[str, Any]:
    """Adds the console's libraries to a CycloneDX document, and removes the path of the installed wheel."""
    for component in components["components"]:
        links = component.get("externalReferences", [])
        component["externalReferences"] = [link for link in links if not link["url"].startswith("file:")]
    components["components"] += [
        {"type": "library", "name": name, "version": version, "licenses": [{"license": {"id": licence}}]}
        for name, (version, licence) in VENDORED.items()
    ]
    return components


def unlisted_licences(libraries: Iterable[PackageMetadata]) -> list[str]:
    """Returns each library whose licence is unknown, or not on the lists."""
    unlisted = []
    for library in libraries:
        classifiers = [line for line in library.get_all("Classifier", []) if line.startswith("License ::")]
        classified = " AND ".join(line.rpartition(" :: ")[2] for line in classifiers)
        licence = library.get("License-Expression") or classified or library.get("License") or "none"
        name = library["Name"]
        is_named = name in COPYLEFT and COPYLEFT[name] in licence
        if not is_named and not _PERMISSIVE.issuperset(re.split(" AND | OR ", licence)):
            unlisted.append(f"{name}: {licence[:80]}")
    return unlisted


def write_checksums(out: Path) -> None:
    lines = [f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n" for path in sorted(out.iterdir())]
    (out / "SHA256SUMS").write_text("".join(lines))


def main() -> None:
    out = _TOP / "dist"
    if out.exists():
        shutil.rmtree(out)
    out.mkdir()
    wheel = build_packages(out)
    with tempfile.TemporaryDirectory() as scratch:
        home = Path(scratch)
        _install(wheel, home)
        installed = distributions(path=list(map(str, home.glob("lib/*/site-packages"))))
        if unlisted := unlisted_licences(library.metadata for library in installed):
            raise SystemExit(f"Check these licences, and list them in tools/release.py: {'; '.join(unlisted)}")
        _try_main_job(home, next(out.glob("sprawl_worker-*.whl")))
        listed = _run(sys.executable, "-m", "cyclonedx_py", "environment", "--output-reproducible", home)
    (out / f"sprawl-{__version__}.cdx.json").write_text(json.dumps(with_vendored(json.loads(listed)), indent=1) + "\n")
    write_checksums(out)
    print((out / "SHA256SUMS").read_text(), end="")


if __name__ == "__main__":
    main()
