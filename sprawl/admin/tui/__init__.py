"""The terminal UI of `sprawl-admin`.

Read `view.py` first: a view fetches rows, notes and plots, and declares its keys. `views/` has one module per subject.
`screen.py` is the frame, which shows each open view in a `pane.py` at the place that `layout.py` computes. Views run in
the thread of `connection.py` and never touch a widget. Commands do not import this package, so they start without
Textual.
"""
