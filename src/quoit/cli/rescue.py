"""`quoit rescue` builds a new store from the remaining nodes of a cluster that has lost its majority."""

from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from quoit.backup.errors import Conflict, Incomplete, NoStore, NotDurable
from quoit.backup.rescue import Rescued
from quoit.backup.rescue import rescue as rescue_store
from quoit.base.errors import Corruption, QuoitError
from quoit.cli import shared
from quoit.cli.new_store import building, print_next
from quoit.cli.progress import showing
from quoit.cli.shared import fail, new_app, print_json, run_app, warn_if_address
from quoit.runtime.disk import survived
from quoit.runtime.paths import expanded

__all__ = ["main"]

app = new_app()


@app.command()
def rescue(
    directories: Annotated[
        list[str],
        typer.Argument(metavar="DIR", help="The data directories of all remaining nodes."),
    ],
    into: Annotated[
        str, typer.Option(metavar="NEW", help="A new or empty directory for the store.")
    ],
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="Go on although data are known to be missing.")
    ] = False,
    json: Annotated[bool, typer.Option("--json", help="Machine-readable output.")] = False,
) -> None:
    """Build a new store from stopped nodes. Example: quoit rescue ./data --into ./rescued

    \b
    This is the last resort for a cluster that has lost its majority for good.
    The newest acknowledged writes may be missing. The old data stay as they are.
    Stop all nodes first, and make sure that the lost ones do not come back.
    The steps before and after this command are in docs/how-to/rescue.md."""
    warn_if_address(into, "a new directory", "`quoit copy` brings its keys into another store")
    sources, target = [Path(expanded(one)) for one in directories], Path(expanded(into))
    try:
        with building(), showing("rescuing", quiet=json) as progress:
            rescued = rescue_store(sources, target, accept_loss=accept_loss, progress=progress)
    except NoStore as error:
        fail(shared.NOT_FOUND, "NO_DIRECTORY", str(error), as_json=json)
    except Incomplete as error:
        hint = "name the directories of all remaining nodes, or add --accept-loss"
        fail(shared.CONFLICT, "DATA_LOST", f"nothing was built: {error}", hint, as_json=json)
    except Conflict as error:
        fail(shared.CONFLICT, "CONFLICT", str(error), as_json=json)
    except Corruption as error:
        hint = "leave the damaged directory out, or restore a backup"
        fail(shared.FAILED, "DAMAGED", f"nothing was built: {error}", hint, as_json=json)
    except NotDurable as error:
        fail(shared.FAILED, "FAILED", str(error), as_json=json)
    except (QuoitError, OSError) as error:
        fail(shared.FAILED, "FAILED", f"nothing was built: {survived(error)}", as_json=json)
    if json:
        print_json("Rescue", msgspec.to_builtins(rescued))
    else:
        _print(rescued)
        print_next(into, needed_tls=rescued.needed_tls, was_encrypted=rescued.was_encrypted)


def _print(rescued: Rescued) -> None:
    for share in rescued.shares:
        time = datetime.fromtimestamp(share.newest_ms // 1000, UTC).astimezone()
        newest = f", newest write at {time}" if share.newest_ms else ""
        unused = "" if share.slots else ", because it has no newer data that can be used"
        slots = f"{share.slots:,} slot{'s' * (share.slots != 1)}"
        print(f"{share.directory}: {slots}{newest}{unused}")
    for loss in rescued.losses:
        print(f"accepted: {loss}")
    keys = "1 key" if rescued.keys == 1 else f"{rescued.keys:,} keys"
    print(f"rescued {keys}; writes that only the lost nodes had are missing")


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "rescue")
