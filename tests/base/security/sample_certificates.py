"""A certificate authority, and a certificate that it has signed."""

from __future__ import annotations

from tools.harness.certificates import Authority

CA = Authority()
MINE = CA.sign("broker")
