"""A node's part of the backup's age, for metrics, alerts, the doctor and the console."""

from __future__ import annotations
