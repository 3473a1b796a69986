"""The `sprawl` command: runs one broker as a process, or several under a supervisor, each with its HTTP server.

Start with `cli.py`, then `process.py`. `api` is the HTTP API, and `console` the web console.
"""
