"""The web console: static pages that show and change the cluster through the documented HTTP API.

`pages.py` serves the files in `static`, where `main.mjs` is the entry point and `views` has one file per screen.
"""
