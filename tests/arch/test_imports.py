"""`import quoit` loads only what its user needs, because each test run and each script waits for it."""

import os
import subprocess
import sys

SERVER_ONLY = {
    "aiohttp", "lupa", "prometheus_client", "quoit.cli", "quoit.gateways.admin", "quoit.paxos.paxos",
    "quoit.sim", "rich", "rocksdict", "structlog", "typer", "uvloop",
}  # fmt: skip


def loaded_by(code: str) -> set[str]:
    """The modules that a new process has loaded after `code`."""
    done = subprocess.run(
        [sys.executable, "-c", f"{code}\nimport sys; print(*sys.modules)"],
        env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)},
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    )
    return set(done.stdout.split())


def test_the_import_alone_loads_not_even_the_client() -> None:
    assert not {"redis", "msgspec", "quoit.client"} & loaded_by("import quoit")


def test_a_store_in_memory_loads_nothing_that_only_servers_need() -> None:
    loaded = loaded_by("import quoit; quoit.connect('memory:').set('a', 1)")
    assert "quoit.client.memory" in loaded
    assert not SERVER_ONLY & loaded


def test_a_script_loads_lua() -> None:
    assert "lupa" in loaded_by("import quoit; quoit.connect('memory:').eval('return 1', 0)")


def test_a_client_of_a_cluster_loads_no_node() -> None:
    loaded = loaded_by("import quoit; quoit.connect('redis://127.0.0.1:1')")
    assert "quoit.client.nodes" in loaded
    assert not {"quoit.node", "quoit.data", *SERVER_ONLY} & loaded


def test_a_node_loads_paxos_before_it_has_a_replica() -> None:
    """By then, the files may be those of another release."""
    code = "import asyncio, quoit.runtime.process as p; p.run_process(asyncio.sleep(0))"
    assert "quoit.paxos.paxos" in loaded_by(code)
