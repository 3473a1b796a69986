"""Plans and carries out `sprawl recover-quorum`, on stopped nodes. Read `plan.py` first."""
