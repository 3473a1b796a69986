"""The alerts of each feature: condition, level, delay, Prometheus' rule and section of the manual, all in one place.

Begin with `rule.py`. `catalog.py` collects the rules of all modules, and `node/collectors/watch.py` evaluates them.
"""
