"""The foundation that all other packages share: system access, settings, security, networking and shared types.

Nothing here depends on partitions or on the cluster's metadata. Start with `runtime`, the interface to the operating
system that the simulator replaces, and `wire`, which turns connections into requests.
"""
