"""Runs each seeded world twice, with `sprawl.routing=direct` and `any`, and compares what clients get.

Read `stories/routing.py` first, then `scenes.py`. `stage.py` has the cluster, and `users.py` its clients.
"""
