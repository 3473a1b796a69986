import typer

from tools.gossip_scale.measurements import main

typer.run(main)
