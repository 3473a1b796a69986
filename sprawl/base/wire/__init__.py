"""Listeners and connections with pipelining and backpressure, and the client for requests between nodes.

This package knows frames and headers, but no topics or groups. A listener has connections (`connection.py`). The
pipeline of each (`pipeline.py`) passes its requests to the `Dispatcher`.
"""
