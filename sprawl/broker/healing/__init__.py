"""Reassigns replicas when a broker fails, is drained or joins. `healing.py` decides, and `healing_service.py` acts."""
