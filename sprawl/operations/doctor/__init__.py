"""The doctor, which checks a cluster's health and suggests a fix for each problem.

`examination.py` collects the `Facts`, and `checks.py` runs the checks on them without any I/O. `incidents.py` groups
results by their cause, and `summary.py` sums them up.
"""
