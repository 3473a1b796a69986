"""Runs the long trials behind `docs/evidence.md`, and stores their results: `make evidence`.

`catalog.py` lists the trials, `inputs.py` decides whether a result still applies, and `running.py` runs one trial.
"""
