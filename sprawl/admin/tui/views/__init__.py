"""The views of the TUI, one module per subject. `overview.py` is the first screen."""
