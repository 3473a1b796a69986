"""Forecasts the traffic of each partition for each five minutes of the next half hour.

For each horizon, a forecast has a median and an upper quantile, which is exceeded one time in ten. `features`
describes the past of a series. `baselines` are simple forecasts; `trees` and `sums` learn from the cluster, and
`shipped` is trained already. `judge` follows the source with the smallest recent errors, and calibrates the upper
quantile. No clock, and no I/O but the shipped model's file. Only `trees` uses LightGBM, and imports it when it first
learns or loads a model.

Start with `forecaster.py`. `intelligence/forecast_service.py` runs it in a separate process.
"""
