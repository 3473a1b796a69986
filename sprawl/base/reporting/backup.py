"""One broker's contribution to the age of the backup, for metrics, alerts, the doctor and the console."""

from __future__ import annotations
