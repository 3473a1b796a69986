import hashlib
import subprocess
import sys
import tomllib
from email import message_from_string
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from sprawl import __version__
from sprawl.testing import Cluster
from tools.evidence.results import stored_results
from tools.release import COPYLEFT, VENDORED, run_job, unlisted_licences, with_vendored, write_checksums

TOP = Path(__file__).parents[2]


def test_the_lock_file_pins_each_dependency_and_names_no_registry():
    text = (TOP / "deploy/constraints.txt").read_text()
    assert "://" not in text
    pins = {}
    for pin in map(Requirement, text.splitlines()):
        (version,) = pin.specifier
        pins.setdefault(canonicalize_name(pin.name), []).append(version.version)
    project = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]
    worker = tomllib.loads((TOP / "deploy/worker/pyproject.toml").read_text())["project"]
    extras = [*project["optional-dependencies"].values(), *worker["optional-dependencies"].values()]
    for lines in (project["dependencies"], *extras):
        for needed in map(Requirement, lines):
            if needed.name != "sprawl-broker":
                versions = pins.get(canonicalize_name(needed.name))
                assert versions and all(version in needed.specifier for version in versions), f"{needed}: run make lock"


def test_the_components_include_those_of_the_console_and_no_local_path():
    assert VENDORED.keys() == {path.stem for path in (TOP / "sprawl/server/console/static/vendor").glob("*.LICENSE")}
    wheel = {"name": "sprawl-broker", "externalReferences": [{"url": "file:///build/sprawl.whl"}]}
    components = with_vendored({"components": [wheel]})["components"]
    assert [component["name"] for component in components] == ["sprawl-broker", *VENDORED]
    assert components[0]["externalReferences"] == []


def test_checksums_have_the_format_of_sha256sum(tmp_path):
    (tmp_path / "a.whl").write_bytes(b"wheel")
    write_checksums(tmp_path)
    assert (tmp_path / "SHA256SUMS").read_text() == f"{hashlib.sha256(b'wheel').hexdigest()}  a.whl\n"


@pytest.mark.needs("history")
def test_a_failed_trial_replaces_its_last_success(tmp_path):
    results = tmp_path / "trials.json"
    results.write_text("{}")
    for code in (0, 1):
        program = f"print('begun'); print('{code} failed'); print(); raise SystemExit({code})"
        command = [sys.executable, "-m", "tools.trial", "--results", results, "Worlds", "--", "python", "-c", program]
        assert subprocess.run(command, cwd=TOP, capture_output=True).returncode == code
        trial = stored_results(results)["Worlds"]
        assert (trial.passed, trial.summary) == (not code, f"{code} failed")


@pytest.mark.parametrize(
    ("fields", "is_listed"),
    [
        ("Name: a\nLicense-Expression: MIT OR Apache-2.0", True),
        ("Name: a\nClassifier: License :: OSI Approved :: BSD License", True),
        ("Name: crc32c\nLicense: LGPL-2.1-or-later", True),
        ("Name: a\nLicense: LGPL-2.1-or-later", False),
        ("Name: a\nLicense-Expression: MIT AND GPL-3.0", False),
        ("Name: a", False),
    ],
)
def test_a_release_takes_only_listed_licences(fields, is_listed):
    assert (unlisted_licences([message_from_string(fields)]) == []) == is_listed


def test_the_manual_names_each_copyleft_library():
    page = (TOP / "docs/packaging.md").read_text()
    assert [name for name, licence in COPYLEFT.items() if f"`{name}` ({licence}" not in page] == []


@pytest.mark.long
def test_the_wheel_of_the_worker_package_runs_a_job_with_only_the_standard_library(tmp_path):
    build = [sys.executable, "-m", "hatchling", "build", "--directory", tmp_path, "--target", "wheel"]
    subprocess.run(build, cwd=TOP / "deploy/worker", check=True, capture_output=True)
    (wheel,) = tmp_path.glob(f"sprawl_worker-{__version__}-py3-none-any.whl")
    with Cluster(in_memory=True, console=True) as cluster:
        assert run_job(wheel, int(cluster.http_url.rpartition(":")[2])) == "resize"
