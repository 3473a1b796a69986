"""Serves the records of all leaders from this node, for listeners with `sprawl.routing=any`.

Read `relay.py` first, then `produce.py` and `fetch.py`. `broker/handlers/served_by.py` forwards all other requests.
"""
