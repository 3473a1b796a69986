"""Measures gossip in large simulated clusters. Read `measurements.py` first."""
