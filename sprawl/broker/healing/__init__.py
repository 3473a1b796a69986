"""Moves replicas when a node fails, is drained or joins. `healing.py` decides, and `healing_service.py` acts."""
