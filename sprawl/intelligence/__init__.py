"""Measures and forecasts the cluster's load, and rebalances it before brokers are overloaded.

`load` measures traffic, `forecast` predicts it with LightGBM, and `hotspots` reports the busiest partitions. `balancer`
plans moves, and `scaling` recommends the number of brokers. Start with `load_monitor.py`.
"""
