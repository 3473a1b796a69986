"""Compares SQL results with what Python computes from the same records. Read `comparison.py` first."""
