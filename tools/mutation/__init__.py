"""Tests the tests with random changes of safety-critical code. Read `sample.py` first, and then `runner.py`."""
