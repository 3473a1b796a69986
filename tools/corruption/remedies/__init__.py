"""Damages several brokers, follows the doctor's advice, and checks that every surviving record is readable.

`survivors.py` has the check, `cases.py` draws the damage, and `trial.py` runs one case. Read them in this order.
"""
