"""The parts of the Kubernetes rig that need no cluster. `make kubernetes` runs the rig itself."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from tools.arguments import run_program
from tools.kubernetes.__main__ import UNFIT_MACHINE, command_line, main
from tools.kubernetes.kubelet import expand
from tools.kubernetes.network import ServiceRoutes
from tools.kubernetes.workload import WorkloadResult


def test_missing_programs_are_named_with_their_packages(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(SystemExit) as end:
        run_program(main, command_line(), [])
    assert end.value.code == UNFIT_MACHINE
    assert "kube-apiserver is not on the PATH: install conda-forge's kubernetes-server" in capsys.readouterr().out


def test_a_service_leads_only_to_the_target_port_of_ready_pods() -> None:
    routes = ServiceRoutes()
    ports = [{"name": "kafka", "port": 443, "protocol": "TCP"}]
    endpoints = {
        "metadata": {"labels": {"kubernetes.io/service-name": "front"}},
        "ports": [{"name": "kafka", "port": 9094}],
        "endpoints": [{"addresses": [f"192.0.2.{pod}"], "conditions": {"ready": pod == 2}} for pod in (1, 2)],
    }
    routes.add({"metadata": {"name": "front"}, "spec": {"clusterIP": "192.0.2.9", "ports": ports}}, [endpoints])
    assert routes.translations == ["ip daddr 192.0.2.9 tcp dport 443 numgen random mod 1 0 dnat to 192.0.2.2:9094"]


def test_variables_are_expanded_as_by_the_kubelet() -> None:
    assert expand("$(POD) $$(POD) $(OTHER)", {"POD": "a"}) == "a $(POD) $(OTHER)"


@pytest.mark.parametrize("fault", [{"problems": ["a record is lost"]}, {"longest_wait": 16}, {"acknowledged": 0}])
def test_each_fault_fails_a_trial(fault: dict[str, object]) -> None:
    result = WorkloadResult(acknowledged=9, problems=[], longest_wait=15)
    assert result.is_good
    assert not replace(result, **fault).is_good
