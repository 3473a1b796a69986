"""The stories. `tools/simulate/run.py` lists them."""
