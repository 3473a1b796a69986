"""Forecasts the load of each partition 5, 15 and 30 minutes ahead.

For each horizon, a forecast has a median and an upper quantile, which the load exceeds one time in ten. `features`
describes the past of a series. `baselines` are simple forecasts; `trees` and `sums` learn from the cluster, and
`shipped` is trained already. `judge` follows the source with the smallest recent errors, and calibrates the upper
quantile. No clock, and no I/O but the shipped model's file. Only `trees` uses LightGBM, and imports it when it first
learns or loads a model.
"""
