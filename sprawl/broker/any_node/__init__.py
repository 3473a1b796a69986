"""Lets one broker serve the partitions of all leaders, for listeners with `sprawl.routing=any`.

Start with `relay.py`, then read `produce.py` and `fetch.py`. `broker/handlers/served_by.py` forwards all other
requests.
"""
