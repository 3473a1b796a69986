"""Operations on records: produce, consume, search, erase and redrive, in text, JSON and CSV formats.

Start with `record_reading.py` and `record_writing.py`.
"""
