"""Measures what one small batch costs a node, from its producer to its consumer: `python -m tools.bench.lockstep`.

The client waits for every answer, so a slow node gets the same requests as a quick one. `traffic.py` is that client,
`nodes.py` runs and measures a build, `probe/sitecustomize.py` counts instructions inside a node,
and `kinds.py` samples its stacks. `memory.py` looks for leaks under the same traffic.

Latency is too noisy to show a change of five percent, whereas these counts hardly depend on the host's other work. The
released commit runs uncompiled. To compare two compiled builds, pass each with `--tree`, and add `--beside none`.
"""
