"""Records each action of the cluster and of its administrators, with the reason. Read `event_log.py` first."""
