"""`sprawl-admin` without a command: the screens, on this terminal or in a browser."""

from __future__ import annotations

import shlex
import sys
from typing import Annotated, Final

from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import fail, wrong_usage
from sprawl.admin.operations.errors import USAGE
from sprawl.admin.options import LOCAL, Bootstrap, Http, Timeout, target
from sprawl.admin.schema_settings import RegistryOption, registry_for
from sprawl.admin.which_cluster import cluster_name
from sprawl.base.config.listeners import is_loopback
from sprawl.base.runtime import collector
from sprawl.extras import install_advice

_WEB: Final = "--web"

app = CommandSet()


@app.command("tui")
def tui(
    screen: Annotated[
        list[str] | None,
        Argument(help="The first screen, as behind `:`, such as `topics` or `messages orders`. Default: pulse."),
    ] = None,
    readonly: Annotated[bool, Option("--readonly", help="Disable all changes.")] = False,
    http: Http = "",
    web: Annotated[
        str | None, Option(_WEB, help="Serve the screens to browsers on this machine.", metavar="HOST:PORT")
    ] = None,
    registry: RegistryOption = None,
    bootstrap: Bootstrap = LOCAL,
    timeout: Timeout = 10.0,
) -> None:
    """Open interactive screens. `sprawl-admin` without a command does the same. `?` shows the keys.

    Example: `sprawl-admin tui messages orders --readonly`
    """
    if web is not None:
        _serve(web)
        return
    from textual import constants

    if constants.DRIVER is None and not sys.stdout.isatty():  # a browser brings a driver of its own
        fail("the screens need a terminal; `sprawl-admin --help` lists the commands.", USAGE)
    from sprawl.admin.tui.app import AdminApp
    from sprawl.admin.tui.command_line import view_of

    where = target(bootstrap, timeout, http)
    first = " ".join(screen or ["pulse"])
    with wrong_usage(ValueError):
        view_of(first)
    name = cluster_name(bootstrap)
    collector.calm()
    schemas = registry_for(registry, bootstrap)
    AdminApp(where, where=name or "", registry=schemas, readonly=readonly, first=first).run()


def _serve(address: str) -> None:
    """Serves the page to this machine only, because it asks for no login."""
    host, _, port = address.rpartition(":")
    if not port.isdecimal() or not is_loopback(host.strip("[]")):
        fail(
            f"{address}: use an address that only this machine reaches, such as 127.0.0.1:8000, because the page has "
            "no login.",
            USAGE,
        )
    try:
        from textual_serve.server import Server
    except ImportError:
        fail(f"browsers need an extra: {install_advice('web')}", USAGE)
    words = iter(sys.argv)
    own = [word for word in words if not (word == _WEB and next(words, "")) and not word.startswith(f"{_WEB}=")]
    Server(shlex.join(own), host=host.strip("[]"), port=int(port), title="sprawl-admin").serve()
