"""`sprawl-admin tui`, which is also the default command: the terminal UI, locally or in a browser."""

from __future__ import annotations

import shlex
import sys
from os import environ
from typing import Annotated, Final

from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import fail, wrong_usage
from sprawl.admin.options import LOCAL, Bootstrap, Http, Timeout, target
from sprawl.admin.schema_settings import RegistryOption, registry_for
from sprawl.admin.which_cluster import cluster_name
from sprawl.base.config.listeners import is_loopback, split_address
from sprawl.base.runtime import collector
from sprawl.extras import install_advice
from sprawl.operations.errors import USAGE

_WEB: Final = "--web"

app = CommandSet()


@app.command("tui")
def tui(
    screen: Annotated[
        list[str] | None,
        Argument(help="The first screen, such as `topics` or `messages orders`. Default: the overview."),
    ] = None,
    readonly: Annotated[bool, Option("--readonly", help="Disable all changes.")] = False,
    theme: Annotated[
        str | None, Option("--theme", help="Color theme: dark, light, or a Textual theme such as nord.", metavar="NAME")
    ] = None,
    http: Http = "",
    web: Annotated[
        str | None, Option(_WEB, help="Serve the TUI to browsers on this host.", metavar="HOST:PORT")
    ] = None,
    registry: RegistryOption = None,
    bootstrap: Bootstrap = LOCAL,
    timeout: Timeout = 10.0,
) -> None:
    """Open the terminal UI. This is the default command. Press `?` for the keys.

    Example: `sprawl-admin tui messages orders --readonly`
    """
    if web is not None:
        _serve(web)
        return
    from textual import constants

    if constants.DRIVER is None and not sys.stdout.isatty():  # a browser brings a driver of its own
        fail("the TUI needs a terminal; `sprawl-admin --help` lists the commands.", USAGE)
    from sprawl.admin.tui.app import AdminApp
    from sprawl.admin.tui.names import view_of
    from sprawl.admin.tui.palette import theme_name

    where = target(bootstrap, timeout, http)
    first = " ".join(screen or ["pulse"])
    with wrong_usage(ValueError):
        view_of(first)
        theme_name(theme, environ)
    name = cluster_name(bootstrap)
    collector.freeze_and_tune()
    schemas = registry_for(registry, bootstrap)
    AdminApp(where, where=name or "", registry=schemas, readonly=readonly, first=first, theme=theme).run()


def _serve(address: str) -> None:
    """Serves the TUI on loopback only, because the page has no authentication."""
    host, port = split_address(address)
    if port is None or not is_loopback(host):
        fail(
            f"{address}: use a loopback address, such as 127.0.0.1:8000, because the page has no authentication.",
            USAGE,
        )
    try:
        from textual_serve.server import Server
    except ImportError:
        fail(f"serving the TUI to browsers requires an optional dependency: {install_advice('web')}", USAGE)
    words = iter(sys.argv)
    own = [word for word in words if not (word == _WEB and next(words, "")) and not word.startswith(f"{_WEB}=")]
    Server(shlex.join(own), host=host, port=port, title="sprawl-admin").serve()
