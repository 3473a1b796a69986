"""Damages each file of one broker's data directory, and checks that its cluster loses nothing.

`cases.py` derives the cases from a directory's contents, and `trial.py` runs one round of them. Read these first.
"""
