"""Runs the Helm chart on one Linux machine, without a container engine. Read `trials.py` first.

etcd, the API server, Kubernetes' controllers, Helm and kubectl are the real programs (`control_plane.py`). The
scheduler (`rig.py`), the kubelet (`kubelet.py`), DNS and kube-proxy (`network.py`) are stand-ins. Limits of memory
and CPU are not enforced, and an image is a copy of the source, run by this Python.
"""
