"""The web console: static pages for browsers that show and change the cluster by the documented HTTP API.

`pages.py` serves the files of `static`. There, `main.mjs` is the start, and `views` has one file per screen.
"""
