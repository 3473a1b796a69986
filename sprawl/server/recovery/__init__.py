"""Plans and executes `sprawl recover-quorum` on stopped brokers. Start with `plan.py`."""
