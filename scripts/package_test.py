"""Builds quoit's wheel, installs it, and uses it outside the repository (`make package-test`).

The wheel is built from the sdist, so this test fails if the sdist lacks a file that quoit needs. The
build tools are the oldest ones that `pyproject.toml` allows. The wheel is used with the newest versions
of its dependencies, and with the oldest.
"""

import os
import subprocess
import sys
import tempfile
import tomllib
import venv
import zipfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
FIRST_USE = """
import asyncio
import quoit

async def read(address):
    async with quoit.connect_async(address) as db:
        return await db.get("user:1")

for address in ("memory:", "file:./data"):
    db = quoit.connect(address, decode_responses=True)
    db.set("user:1", "Ada")
    db.hset("cart:1", mapping={"apples": 3})
    with db.lock("report", timeout=10):
        assert asyncio.run(read(address)) == b"Ada"
        assert db.hgetall("cart:1") == {"apples": "3"}
assert "site-packages" in quoit.__file__, quoit.__file__
print("quoit", quoit.__version__)
"""
SQL_USE = """
import quoit.sql

with quoit.sql.connect("memory:", "shop") as con:
    con.execute("create table orders as select 'Ada'")
assert con.execute("select * from orders").fetchall() == [("Ada",)]
"""


def main() -> None:
    """Run all steps. If one fails, the exit status is 1 and the output says why."""
    with tempfile.TemporaryDirectory(prefix="quoit-package-") as name:
        place = Path(name)
        oldest = place / "oldest.txt"
        oldest.write_text(oldest_versions((ROOT / "pyproject.toml").read_text()))
        build = (sys.executable, "-m", "build", "--outdir", place, ROOT)
        run(place, "env", f"PIP_CONSTRAINT={oldest}", *build)
        (wheel,) = place.glob("*.whl")
        with zipfile.ZipFile(wheel) as files:
            names = files.namelist()
            (about,) = (name for name in names if name.endswith(".dist-info/METADATA"))
            if b"License-Expression: Apache-2.0" not in files.read(about):
                sys.exit(f"{wheel.name} does not name its licence")
        if "quoit/py.typed" not in names:
            sys.exit(f"{wheel.name} has no py.typed, so type checkers ignore its types")
        console = ROOT / "src" / "quoit" / "gateways" / "admin" / "console"
        for file in console.iterdir():
            if f"quoit/gateways/admin/console/{file.name}" not in names:
                sys.exit(f"{wheel.name} lacks {file.name} of the web console")
        use(wheel, place / "newest")
        use(wheel, place / "oldest", "--constraint", oldest)


def use(wheel: Path, place: Path, *pip_flags: str | Path) -> None:
    """Install the wheel in a new environment, and use each kind of store."""
    venv.create(place / "venv", with_pip=True)
    python, quoit = place / "venv" / "bin" / "python", place / "venv" / "bin" / "quoit"
    install = (python, "-m", "pip", "install", "--quiet", *pip_flags)
    run(place, *install, wheel)
    imported = run(place, python, "-c", FIRST_USE)
    printed = run(place, quoit, "version")
    if imported != printed:
        sys.exit(f"the module prints {imported!r}, but the command prints {printed!r}")
    run(place, quoit, "demo")
    run(place, *install, f"{wheel}[sql]")
    run(place, python, "-c", SQL_USE)
    print(f"{wheel.name} works with the {place.name} dependencies: {printed.strip()}")


def oldest_versions(project: str) -> str:
    """Constraints for pip that select the oldest version of everything that `pyproject.toml` requires."""
    tables = tomllib.loads(project)
    requires = [
        *tables["build-system"]["requires"],
        *tables["project"]["dependencies"],
        *tables["project"]["optional-dependencies"]["sql"],
    ]
    return "".join(f"{one.replace('>=', '==')}\n" for one in requires)


def run(place: Path, *command: str | Path) -> str:
    """Run a command and return its output. Without PYTHONPATH it cannot import the repository's sources."""
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    done = subprocess.run(command, cwd=place, env=environment, stdout=subprocess.PIPE, text=True)
    if done.returncode:
        sys.exit(f"{done.stdout}\nfailed: {' '.join(map(str, command))}")
    return done.stdout


if __name__ == "__main__":
    main()
