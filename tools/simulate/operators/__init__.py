"""Stories in which an operator grows, stops, recovers and restores a cluster while faults continue.

Each step that may lose data first shows a plan, and the checks allow only the losses in that plan. Read `world.py`
first, then `judge.py`. `repairs.py` and `maintenance.py` each have a story.
"""
