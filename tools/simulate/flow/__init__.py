"""Checks that flow control never stalls or starves a client. Read `mechanisms.py` first.

`progress.py` checks every world. `comparison.py` compares the clients of two runs of one seed, which the story in
`stories/flow.py` does with a mechanism off and on. `traffic.py` draws the clients that trigger each mechanism.
"""
