"""Worlds with an operator, who grows, stops, recovers and restores a cluster while faults go on.

Each step that may lose something first shows a plan. The judge takes that plan as its contract. Read `world.py` first,
then `judge.py`. `stories.py` draws the steps of a seed.
"""
