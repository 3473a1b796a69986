"""The rules that every topic obeys, and the one gate that applies them.

Read `gate.py` first, then `outcome.py`. Each other module has the rules of one kind of topic.
"""
