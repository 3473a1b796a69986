"""Stages everyday troubles of applications on three real nodes, and measures how soon the cluster names each cause.

Read `__main__.py` first. `applications.py` and `TroubledApplications.java` play the same roles with different clients.
"""
