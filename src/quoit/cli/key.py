"""`quoit key` changes the master key of an encrypted data directory, and reports on the data at rest. This
module also opens such a directory for `quoit serve`."""

import os
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Annotated, Any, NamedTuple

import typer

from quoit.base.errors import BadRequest, QuoitError
from quoit.cli.admin_client import ask
from quoit.cli.cluster_client import DEFAULT, Admin, AsJson, since
from quoit.cli.config import WORKER, ServeConfig
from quoit.cli.every_node import ask_each, places
from quoit.cli.shared import FAILED, OK, UNHEALTHY, USAGE, fail, new_app, print_json, run_app
from quoit.runtime import sealed_directory
from quoit.runtime.disk import survived
from quoit.runtime.paths import expanded
from quoit.runtime.process import is_started_again

__all__ = ["Unsealed", "at_rest_text", "main", "unsealed"]

app = new_app("Manage the keys of encrypted data directories.", group=True)

_KEY_SETTINGS = ("key", "key_file", "key_command")


class Unsealed(NamedTuple):
    """What `quoit serve` goes on with.

    values    its values without the key, and with the directory of the node's files as `data_dir`
    data_dir  the directory that the user has named
    create    encrypts a new directory, and must be called before anything is written to it. Until then, a
              start that is refused leaves nothing at a place where a disk may be missing. Raises BadRequest
    """

    values: dict[str, Any]
    data_dir: str
    create: Callable[[], object] = lambda: None


def unsealed(values: dict[str, Any], warn: Callable[[str], object]) -> Unsealed:
    """Open the data directory with the key in the values of `quoit serve`. Raises BadRequest or OSError."""
    rest = {name: value for name, value in values.items() if name not in _KEY_SETTINGS}
    outer = expanded(str(values.get("data_dir", ServeConfig().data_dir)))
    if WORKER in os.environ:
        return Unsealed(rest, outer)  # The supervisor has opened the directory of all workers.
    if is_started_again() and sealed_directory.is_open(Path(outer)):
        # The key of the first run may have been rotated since, or have come from a pipe.
        return Unsealed(rest | {"data_dir": str(sealed_directory.files_of(Path(outer)))}, outer)
    key, file, command = (str(values.get(name, "")) for name in _KEY_SETTINGS)
    master = sealed_directory.master_key(key, expanded(file), command)
    unseal = partial(sealed_directory.unseal, Path(outer), master)
    if master is None:
        unseal()
        if any(name in values for name in _KEY_SETTINGS):
            warn(
                "the key's setting or variable is empty, so this node does not encrypt its directory"
            )
        return Unsealed(rest, outer)
    rest["data_dir"] = str(sealed_directory.files_of(Path(outer)))
    if not sealed_directory.is_unused(Path(outer)):
        unseal()
        return Unsealed(rest, outer)
    if not outer:
        raise BadRequest("data_dir is empty; name a directory, or leave the setting out")
    return Unsealed(rest, outer, unseal)


@app.command()
def rotate(
    data_dir: Annotated[str, typer.Option(envvar="QUOIT_DATA_DIR", help="The node's directory.")],
    key_file: Annotated[
        str, typer.Option(envvar="QUOIT_KEY_FILE", help="File with the present key.")
    ] = "",
    key_command: Annotated[
        str, typer.Option(envvar="QUOIT_KEY_COMMAND", help="Command that prints the present key.")
    ] = "",
    new_key_file: Annotated[str, typer.Option(help="File with the new key.")] = "",
    new_key_command: Annotated[str, typer.Option(help="Command that prints the new key.")] = "",
    keep_old: Annotated[
        bool, typer.Option("--keep-old", help="Let all present keys work, too.")
    ] = False,
    json: AsJson = False,
) -> None:
    """Give a data directory a new master key. The node may be running. Example:

    \b
      quoit key rotate --data-dir data --key-file old.key --new-key-file new.key"""
    try:
        given = "" if key_file or key_command else os.environ.get("QUOIT_KEY", "")
        old = sealed_directory.master_key(given, expanded(key_file), key_command)
        new = _new_key(new_key_file, new_key_command)
        if old is None or new is None:
            raise BadRequest("give the present key and the new one; see quoit key rotate --help")
        sealed_directory.rotate(Path(expanded(data_dir)), old, new, keep_old=keep_old)
    except BadRequest as error:
        fail(USAGE, "USAGE", str(error), as_json=json)
    except (QuoitError, OSError) as error:
        hint = "keep both keys until this command has succeeded"
        fail(FAILED, "NOT_ROTATED", survived(error), hint, as_json=json)
    if json:
        print_json("KeyRotation", {"directory": data_dir, "old_key_works": keep_old})
    elif advice := sealed_directory.advice_for_copy(Path(expanded(data_dir))):
        print(f"the key was changed, but {advice}")
    elif keep_old:
        print(f"the new key and the present ones open {data_dir}")
    else:
        print(f"only the new key opens {data_dir}; give it to the node before its next start")


def _new_key(file: str, command: str) -> bytes | None:
    """Like `master_key`, whose errors would seem to be about the present key."""
    if file and command:
        raise BadRequest("give only one of --new-key-file and --new-key-command")
    try:
        return sealed_directory.master_key("", expanded(file), command)
    except BadRequest as error:
        raise BadRequest(f"the new key is unfit: {error}") from None


@app.command()
def status(admin: Admin = DEFAULT, json: AsJson = False) -> int:
    """Show which nodes encrypt their files, and when deleted data last left them."""
    answers, silent = ask_each(
        places(admin, as_json=json), lambda node: ask(node.admin, "/v1/at-rest")
    )
    nodes = {node.name: answer for node, answer in answers.items()}
    if json:
        print_json("AtRest", {"nodes": nodes, "silent": silent})
    else:
        print(at_rest_text(nodes, list(silent)))
        for name, one in nodes.items():
            problem = f"; the last round failed: {text}" if (text := one["erase_problem"]) else ""
            ago = since(one["erased_ms"])
            print(f"{name}: {ago} since the last round of erasure, or the first start{problem}")
    return UNHEALTHY if silent or any(one["erase_problem"] for one in nodes.values()) else OK


def at_rest_text(nodes: dict[str, dict[str, Any]], silent: list[str]) -> str:
    """One line about the answers of these nodes to GET /v1/at-rest. The `silent` ones gave none."""
    encrypted = [name for name, one in nodes.items() if one["encryption"]]
    plain = [name for name in nodes if name not in encrypted]
    groups = (
        (encrypted, "encrypted (fscrypt)"),
        (plain, "not" if encrypted else "not encrypted by quoit"),
        (silent, "unknown"),
    )
    return "data at rest: " + ", ".join(f"{_listed(one)} {text}" for one, text in groups if one)


def _listed(names: list[str]) -> str:
    return f"{', '.join(names[:-1])} and {names[-1]}" if len(names) > 1 else names[0]


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "key")
