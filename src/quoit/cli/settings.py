"""`quoit settings` shows and changes settings that apply to all nodes of the cluster."""

import json as json_module
from typing import Annotated, Any

import typer

from quoit.base.words import count
from quoit.cli.cluster_client import DEFAULT, Admin, AsJson, ask_cluster
from quoit.cli.nearest import did_you_mean
from quoit.cli.shared import NOT_FOUND, USAGE, fail, new_app, print_json, run_app
from quoit.cluster.state import HOLDERS

__all__ = ["main"]

app = new_app()


@app.command()
def settings(
    name: Annotated[str, typer.Argument(help="Show only this setting.")] = "",
    value: Annotated[str | None, typer.Argument(help="Change the setting to this value.")] = None,
    admin: Admin = DEFAULT,
    json: AsJson = False,
) -> None:
    """Show the cluster's settings, or change one. Example: quoit settings dead_after_s 120"""
    found: dict[str, Any] = ask_cluster(admin, "/v1/settings", as_json=json)
    if (name or value is not None) and name not in found:
        near = did_you_mean(name, found)
        fail(NOT_FOUND, "NO_SUCH_SETTING", f"there is no setting {name!r}.{near}",
             "quoit settings", as_json=json)  # fmt: skip
    if value is not None and isinstance(found.get(name), str):
        found = ask_cluster(admin, "/v1/settings", {name: value}, as_json=json)
    elif value is not None:
        new = _value(value)
        if type(new) is not type(found[name]):
            wanted = "on or off" if isinstance(found[name], bool) else "a whole number"
            fail(USAGE, "USAGE", f"{name} must be {wanted}, not {value!r}; nothing was changed",
                 as_json=json)  # fmt: skip
        found = ask_cluster(admin, "/v1/settings", {name: new}, as_json=json)
    shown = {name: found[name]} if name else found
    if json:
        print_json("Settings", shown)
        return
    width = max(map(len, shown))
    for key, one in shown.items():
        text = str(one).lower() if isinstance(one, bool) else str(one) or '""'
        if key == "replication_factor":
            text += _possible_copies(one, ask_cluster(admin, "/v1/nodes"))
        print(f"{key:<{width}}  {text}")


def _possible_copies(factor: int, nodes: list[dict[str, Any]]) -> str:
    """A remark if there are too few nodes for `factor` copies, else ""."""
    records = [one["record"] for one in nodes]
    holders = sum(one["state"] in HOLDERS and not one.get("observer") for one in records)
    if holders >= factor:
        return ""
    copies = count(holders, "copy", "copies")
    # A majority of two is two.
    risk = "; if one fails, writes stop" if holders == 2 else ""
    return f"   (the cluster has {count(holders, 'node')}, enough for {copies}{risk})"


def _value(text: str) -> Any:
    """The value as a number or a boolean if it is one, else as text. `on` and `off` are booleans, too."""
    if text in ("on", "off"):
        return text == "on"
    try:
        return json_module.loads(text)
    except ValueError:
        return text


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "settings")
