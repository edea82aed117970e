"""`quoit cert` shows a node's certificate, and hands out those that programs need."""

import time
from typing import Annotated, Any

import typer

from quoit.base.errors import BadRequest
from quoit.cli.cluster_client import DEFAULT, Admin, AsJson, ask_cluster
from quoit.cli.shared import CONFLICT, USAGE, fail, new_app, print_json, run_app
from quoit.runtime import pem
from quoit.runtime.paths import expanded
from quoit.wire.handshake import secrets_in

__all__ = ["expiry_text", "main"]

app = new_app()

_DAY_S = 86_400


def expiry_text(tls: dict[str, Any], now_s: float) -> str:
    """When the certificate that clients see expires, in words."""
    day = time.strftime("%Y-%m-%d", time.gmtime(tls["expires_s"]))
    if not tls["certificate_file"]:
        return f"the node's own certificate is valid until {day}; the node renews it by itself"
    if tls["expires_s"] < now_s:
        return f"{tls['certificate_file']} expired on {day}, so new clients fail; replace it"
    days = int(tls["expires_s"] - now_s) // _DAY_S
    return f"{tls['certificate_file']} expires on {day}, in {days} day{'' if days == 1 else 's'}"


def _status(admin: str, as_json: bool) -> dict[str, Any]:
    status: dict[str, Any] = ask_cluster(admin, "/v1/status", as_json=as_json)
    tls = status.get("tls", {"enabled": False, "missing": "it runs an older release"})
    if not tls["enabled"]:
        why = tls["missing"] or "only its own machine can reach it"
        fail(CONFLICT, "NO_TLS", f"{status['node_name']} has no TLS: {why}", as_json=as_json)
    return status


@app.callback(invoke_without_command=True)
def show(context: typer.Context, admin: Admin = DEFAULT, json: AsJson = False) -> None:
    """Show what expires, or print a certificate. Example: quoit cert client shop > shop.pem"""
    if context.invoked_subcommand:
        # Options in front of the subcommand count as well.
        context.default_map = {context.invoked_subcommand: {"json": json}}
        context.obj = admin
        return
    status = _status(admin, json)
    tls = status["tls"]
    if json:
        print_json("Certificates", tls)
        return
    print(f"clients of {status['node_name']}: {expiry_text(tls, time.time())}")
    for fingerprint in tls["authorities"]:
        print(f"authority {fingerprint}: never expires, nor do its certificates of nodes and users")
    if tls["problem"]:
        print(f"a changed file is not used: {tls['problem']}")


def _named(context: typer.Context, admin: str) -> str:
    """The address for a subcommand. A default map would not do, because QUOIT_ADMIN counts before that."""
    source = context.get_parameter_source("admin")
    return admin if source is not None and source.name == "COMMANDLINE" else str(context.obj)


def _print(text: str, as_json: bool) -> None:
    if as_json:
        print_json("Certificate", {"pem": text})
    else:
        print(text, end="")


@app.command()
def ca(context: typer.Context, admin: Admin = DEFAULT, json: AsJson = False) -> None:
    """Print the certificate of the cluster's authority, which programs need as ca.pem."""
    _print(ask_cluster(_named(context, admin), "/v1/ca", as_json=json)["pem"], json)


@app.command()
def client(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="The user as whom the program logs in.")],
    secret_file: Annotated[
        str, typer.Option(help="Sign with the cluster's secret in this file, not on the node.")
    ] = "",
    admin: Admin = DEFAULT,
    json: AsJson = False,
) -> None:
    """Print a new key and certificate with which a program logs in without a password."""
    admin = _named(context, admin)
    if not name:
        fail(USAGE, "USAGE", "the user's name is empty", as_json=json)
    if not secret_file:
        _print(ask_cluster(admin, "/v1/certificates", {"user": name}, as_json=json)["pem"], json)
        return
    from quoit.runtime.authority import Authority

    try:
        data = pem.read(expanded(secret_file))
    except BadRequest as error:
        fail(USAGE, "USAGE", str(error), as_json=json)
    status = _status(admin, json)
    # Nodes that have got the file's content in a variable have not trimmed it. Only those that have got it
    # as `secret_file` take a bare CR for the end of a line.
    trimmed = pem.trimmed(data)
    for text in (trimmed, trimmed.replace(b"\r", b"\n"), data.strip(), data):
        authority = Authority(secrets_in(text)[0], status["cluster_id"])
        if authority.fingerprint in status["tls"]["authorities"]:
            _print(authority.for_user(name).decode(), json)
            return
    fail(CONFLICT, "WRONG_SECRET", f"{secret_file} is not this cluster's secret", as_json=json)


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "cert")
