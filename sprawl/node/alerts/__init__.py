"""The core alerts, each with its condition, severity, delay, Prometheus rule and manual section in one place.

Start with `rule.py`. `catalog.py` collects the rules of all modules, and `node/collectors/watch.py` evaluates them.
"""
