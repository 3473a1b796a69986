"""The summary that `sprawl start` prints before its log, for a user at a terminal."""

from __future__ import annotations

import shlex
from dataclasses import replace
from typing import Final

from sprawl import __version__
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.listeners import address
from sprawl.base.config.members import reachable_host

_FROM_THE_LOG: Final = "a free port, listed in the log below"


def start_summary(config: BrokerConfig, *, data_directory: str, admin_program: str) -> str:
    listener = config.endpoints[0]
    port = listener.advertised_port or listener.port
    bootstrap = address(reachable_host(listener.advertised_host or listener.host), port)
    if config.http is None:
        console = "off (--http turns it on)"
    elif config.http.port == 0:
        console = _FROM_THE_LOG
    else:
        console = f"{replace(config.http, host=reachable_host(config.http.host)).url}/console/"
    next_command = shlex.join([admin_program, "cluster", "describe", "-b", bootstrap if port else "HOST:PORT"])
    return (
        f"Starting Sprawl {__version__}. Press Ctrl-C to stop it.\n\n"
        f"  Bootstrap server  {bootstrap if port else _FROM_THE_LOG}\n"
        f"  Console           {console}\n"
        f"  Data directory    {data_directory}\n"
        f"  Try next          {next_command}\n"
    )
