"""MODULE, which monitoring tools call. quoit has no modules, and says so in the form that they expect."""

from typing import TYPE_CHECKING

from quoit.gateways.resp.own import own
from quoit.wire import resp

if TYPE_CHECKING:
    from quoit.gateways.resp.connection import RespConnection

__all__: list[str] = []


@own(
    "MODULE",
    -2,
    group="server",
    since="4.0.0",
    flags=("admin",),
    subcommands={"HELP": 2, "LIST": 2},
    refused={
        name: f"ERR MODULE {name} is not supported: a node cannot load modules"
        for name in ("LOAD", "LOADEX", "UNLOAD")
    },
    summary="There are no modules.",
)
def module(connection: "RespConnection", args: list[bytes], ticket: int) -> bytes:
    """MODULE LIST | HELP."""
    if args[1].upper() == b"HELP":
        return resp.simple_array(("MODULE LIST: there are no modules.",))
    return resp.array([])
