"""Worlds with an operator, who grows, stops, recovers and restores a cluster while faults go on.

Each step that may lose something first shows a plan. The judge takes that plan as its contract. Read `world.py` first,
then `judge.py`. `repairs.py` and `maintenance.py` each have a story.
"""
