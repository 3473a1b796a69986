"""The plan of each action. Commands, the TUI and the console show these plans, and word none of their own.

A plan changes nothing. It raises `ClusterRefusedError` if it finds that the cluster would reject the action, and must
not require a permission that the action does not. Start with `topics.py`.
"""
