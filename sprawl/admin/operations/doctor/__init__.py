"""The doctor: finds the problems of a cluster, each with its next step.

`examination.py` collects the `Facts`. `checks.py` runs the checks of the other modules on them, without asking a
broker. `incidents.py` puts each finding below the finding that explains it.
"""
