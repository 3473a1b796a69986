"""Writes `deploy/kubernetes/sprawl.yaml` from the Helm chart: `python -m tools.manifests`. Needs helm."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from typing import Final

_DEPLOY: Final = Path(__file__).resolve().parents[1] / "deploy"
MANIFESTS: Final = _DEPLOY / "kubernetes/sprawl.yaml"
_HEAD: Final = """\
# Three brokers behind one service: `sprawl:9092`, or `sprawl.NAMESPACE.svc:9092` from other namespaces. First create the secret:
#   kubectl create secret generic sprawl-cluster --from-literal=secret="$(head -c 32 /dev/urandom | base64)"
# To scale, change `replicas` in both the ConfigMap and the StatefulSet.
# `python -m tools.manifests` generates this file from the Helm chart.
"""  # noqa: E501
_VALUES: Final = (
    "existingSecret=sprawl-cluster,clusterId=4L6g3nShT-eMCtK--X86sw,authorizer=false,nodesPerPod=1,"
    "listeners[0].name=kafka,listeners[0].port=9092,listeners[0].routing=any"
)
"""Those of the released manifests, because users apply this file over them."""
_OF_HELM: Final = re.compile(r"(?m)^( *(app.kubernetes.io/(instance|managed-by)|helm.sh/chart|# Source):.*)?\n")
"""The released selector lacks these labels, and Kubernetes allows no other selector later."""


def generated() -> str:
    command = ["helm", "template", "sprawl", str(_DEPLOY / "helm/sprawl"), "--kube-version=1.33.0", f"--set={_VALUES}"]
    rendered = subprocess.run([*command, "--namespace=own"], check=True, stdout=subprocess.PIPE, text=True).stdout
    return _HEAD + _OF_HELM.sub("", rendered).replace(".own.svc", ".$(POD_NAMESPACE).svc")


if __name__ == "__main__":
    MANIFESTS.write_text(generated())
