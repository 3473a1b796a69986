"""Runs the long trials behind `docs/evidence.md`, and stores their results: `make evidence`.

`catalog.py` lists the trials, `running.py` runs one trial, and `page.py` writes the page.
"""
