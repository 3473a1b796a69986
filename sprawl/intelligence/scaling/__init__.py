"""Recommends the number of brokers, and scales the cluster with a configured command.

`advice` computes a stable recommendation and its reason from the balancer's surveys. `steps` plans how to reach it,
draining a broker before it is removed, and `service` executes the plan.
"""
