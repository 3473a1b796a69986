"""Forecasts each partition's traffic for the next 30 minutes, in five-minute steps.

Each horizon has a median and a p90, whose difference is the *spread*. A *series* is one partition's bytes or batches
per second. `features` describes a series' history. `baselines` are simple forecasts, `trees` (gradient boosting) and
`sums` (a linear model) are trained on the cluster's traffic, and `shipped` is pretrained. `judge` selects the source
with the smallest recent errors, and calibrates the p90. The package has no clock, and no I/O except reading the shipped
model. Only `trees` uses LightGBM, which it imports when it first trains or loads a model.

Start with `forecaster.py`. `intelligence/forecast_service.py` runs it in a separate process.
"""
