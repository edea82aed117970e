"""`quoit serve` runs one node, or several workers on one machine. This module reads the settings; process.py
runs the node, and workers.py supervises the workers."""

import inspect
import os
import re
import sys
from collections.abc import Iterable
from functools import partial
from ipaddress import IPv6Address
from pathlib import Path
from typing import Annotated, Any, Literal, get_args, get_origin, get_type_hints

import typer

from quoit.base.errors import BadRequest, DiskFault, QuoitError
from quoit.cli.auto_join import placed
from quoit.cli.config import (
    JOINER,
    SECRET_CHARACTERS_MIN,
    WORKER,
    ServeConfig,
    is_exposed,
    merged,
    parse_peer,
    settled,
)
from quoit.cli.empty_directory import check_empty, check_file_store, check_joiner, has_data, is_used
from quoit.cli.join import NotNow, joined, must_refuse_plain
from quoit.cli.key import unsealed
from quoit.cli.listening import Unusable, known_cluster, open_ports
from quoit.cli.securing import protect
from quoit.cli.shared import CONNECT, FAILED, USAGE, new_app, run_app
from quoit.cli.shown_settings import shown_settings
from quoit.cli.worker_settings import check_directory, check_files, check_free, workers_of
from quoit.runtime.directory import has_only_backups
from quoit.runtime.disk import Shortage
from quoit.runtime.foreign_data import check_not_inside, keep_foreign_data
from quoit.runtime.output import write_now
from quoit.runtime.paths import expanded
from quoit.runtime.ports import Sockets
from quoit.runtime.seams import RealClock
from quoit.runtime.threads import NO_THREADS, got_no_thread
from quoit.wire.handshake import secrets_in

__all__ = ["main"]

app = new_app()


def _with_settings(command: Any) -> Any:
    """Give `command` a flag for each field of ServeConfig that declares an Option. A flag that the user omits
    is None, not the default, because the setting may have a value from another source."""
    signature = inspect.signature(command)
    parameters = [signature.parameters["config"]]
    for name, declared in get_type_hints(ServeConfig, include_extras=True).items():
        kind, *options = get_args(declared) if get_origin(declared) is Annotated else (declared,)
        if options:
            # The settings are checked together later, with messages of their own.
            kind = str if get_origin(kind) is Literal else kind
            annotation = Annotated[kind | None, options[0]]  # type: ignore[valid-type]
            parameters.append(
                inspect.Parameter(
                    name, inspect.Parameter.KEYWORD_ONLY, default=None, annotation=annotation
                )
            )
    command.__signature__ = signature.replace(parameters=parameters)
    return command


@app.command()
@_with_settings
def serve(
    config: Annotated[
        str | None, typer.Option(help="Read settings from this TOML file.", envvar="QUOIT_CONFIG")
    ] = None,
    **given: Any,
) -> int:
    """Run a node until it is stopped with Ctrl-C or SIGTERM. Examples:

    \b
      quoit serve --data-dir /var/lib/quoit
      quoit serve --host db1.example.org
      quoit serve --config quoit.toml --node-id 2
      quoit serve --data-dir n4 --join 127.0.0.1:7400
      quoit serve --workers 2

    Each option can also be set by an environment variable (QUOIT_DATA_DIR) or in the TOML file (data_dir)."""
    flags = {name: value for name, value in given.items() if value not in (None, [])}
    try:
        named = merged(flags, None, config, _warn)
        if WORKER in os.environ and "cluster_port" not in flags:
            # The file may have got this port since the machine started, and it is the first worker's.
            named.pop("cluster_port", None)
        _check_supervisor(flags)
        directory = unsealed(named, _warn)
        check_not_inside(Path(directory.data_dir))
        # The next steps complete the settings from the directory, so its data must stay from here on.
        place = expanded(str(directory.values.get("data_dir", directory.data_dir)))
        had_data = is_used(Path(place))
        protection = protect(placed(directory.values), flags)
        values = protection.values
        settings = settled(values)
        if not settings.password and os.path.isfile(settings.password_file):
            _warn(f"{settings.password_file} is empty, so it sets no password")
        _warn_of_white_space(settings)
        _warn_of_colons(settings.peers)
        if protection.has_failed_to_join and not had_data:
            _warn(
                f"{protection.home} has the secret of a cluster, but no data; without --join, a node "
                "begins a new cluster with that secret instead of joining"
            )
        if settings.join and settings.zone and not (settings.node_id or values.get("zone")):
            _warn(
                f"without node_id, the zone {settings.zone} comes from entry 1 of peers; if that is wrong, "
                "set zone, and correct a node that has joined with: quoit node set NODE --zone ZONE"
            )
        if settings.workers > 1:
            passed = {**flags, **({"config": config} if config else {})}
            check_files({**named, "config": config}, _warn)
            machine = workers_of(passed, values, _warn)
            check_free(machine)
            check_empty([worker.config for worker in machine], directory.data_dir, {})
            directory.create()
            protection.save()
        else:
            check_directory(settings)
            opened_us = RealClock().now_us()
            settings, sockets = open_ports(settings, values)
            had_data = had_data or has_data(settings)
            allows_file_store = _check_data(settings, directory.data_dir, sockets)
            directory.create()
            _warn_of_backups(Path(settings.data_dir))
            keep_foreign_data(Path(settings.data_dir), _warn)
            protection.save()
            # Ask first, because the node that lets this one join may fail right afterwards.
            tls_only = protection.tls(settings)[0] is not None and must_refuse_plain(settings)
            settings = joined(settings, values)
            _warn_without_secret(settings)
            options = protection.options(settings, tls_only=tls_only)
            options.ports_opened_us = opened_us if sockets else None
            options.expects_data = had_data or bool(settings.join)
            options.allows_file_store = allows_file_store
            options.shown = partial(shown_settings, settings, tuple(flags), tuple(named))
    except (QuoitError, OSError) as error:
        write_now(sys.stderr, f"quoit: {error}\n")
        if isinstance(error, NotNow):
            return CONNECT  # A supervisor or a script may try again.
        return FAILED if isinstance(error, Unusable | OSError | DiskFault | Shortage) else USAGE
    if settings.workers > 1:
        from quoit.cli.workers import run_workers

        return run_workers(machine, settings, protection)
    from quoit.cli.process import run_node

    return run_node(options, settings, sockets, protection)


def _check_supervisor(flags: dict[str, Any]) -> None:
    """Raise BadRequest if the user has set WORKER, because the node would ignore its key and its stored
    password. The supervisors of all releases pass this flag, and an older one may start this code."""
    ready_file = Path(flags.get("ready_file", "")).name
    if WORKER in os.environ and not re.fullmatch(r"worker-\d+\.ready", ready_file):
        raise BadRequest(f"there is no setting {WORKER}. Did you mean 'QUOIT_WORKERS'?")


def _check_data(settings: ServeConfig, data_dir: str, sockets: Sockets) -> bool:
    """Like `check_empty`, for a single node or a worker."""
    if WORKER not in os.environ:
        return check_empty([settings], data_dir, sockets)
    # A founder has peers, unless they were deleted from the file of settings since it started.
    if os.environ[WORKER] == JOINER or not settings.peers:
        check_joiner(settings)
    # Only workers.json keeps `file:` clients away. It may have come too late, or have vanished since.
    return check_file_store([settings], data_dir, sockets)


def _warn_of_backups(directory: Path) -> None:
    if has_only_backups(directory):
        _warn(
            f"{directory} has backups, but this node begins empty; to use their data, stop it and run: "
            f"quoit backup restore {directory} NEW_DIRECTORY"
        )


def _warn_of_white_space(settings: ServeConfig) -> None:
    """A node cannot trim these values, because its peers and programs use them as they are."""
    first = secrets_in(settings.secret.encode("utf-8", "surrogateescape"))[0]
    texts = {"secret": first.decode("utf-8", "surrogateescape"), "password": settings.password}
    for name, text in texts.items():
        if text != text.strip():
            _warn(
                f"the {name} begins or ends with white space, which does not count in a file; give every "
                f"node the same QUOIT_{name.upper()} at each start, even one that has joined with a token"
            )


def _warn_of_colons(peers: Iterable[str]) -> None:
    """Warn of peers whose host has a colon but is not an IPv6 address. This is not an error, because a node
    with one such entry may be in use, and must still start."""
    for text in peers:
        host = parse_peer(text).host
        try:
            if ":" in host:
                IPv6Address(host)
        except ValueError:
            _warn(
                f"no node can be reached at the host {host!r}; write ports with slashes, "
                "as in 1=10.0.0.1:7401/7379/7400, and repeat --peers for each node"
            )


def _warn_without_secret(settings: ServeConfig) -> None:
    """The check of the settings misses a node that has its peers from its directory alone."""
    if is_exposed(settings) and len(settings.secret) < SECRET_CHARACTERS_MIN:
        view = known_cluster(settings.data_dir)
        if view is not None and len(view.nodes) > 1:
            _warn(
                f"other machines can reach port {settings.peer_port}, and without a cluster secret of at "
                f"least {SECRET_CHARACTERS_MIN} characters they can pass for a node, which needs no "
                "password; give all nodes the same --secret-file"
            )


def _warn(text: str) -> None:
    """The node starts even if the log's disk is full or its reader has gone."""
    write_now(sys.stderr, f"quoit: warning: {text}\n")


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    try:
        return run_app(app, argv, "serve")
    except RuntimeError as error:
        if not got_no_thread(error):
            raise
        write_now(sys.stderr, f"quoit: the node could not start: {NO_THREADS}\n")
        return FAILED
