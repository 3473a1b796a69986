"""Operations on records: produce, consume, search and redrive, in text, JSON and CSV formats.

Start with `record_reading.py` and `record_writing.py`.
"""
