"""The workloads, one in each module. `tools/simulate/run.py` lists them."""
