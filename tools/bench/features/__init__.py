"""Times the features that handle each record, beside a peer. `measurements.py` lists them."""
