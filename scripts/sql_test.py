"""Runs tests of Django and SQLAlchemy with sqlite3 and with quoit, and fails if a test fails only with quoit.

Django's tests come from its sdist, which pip fetches into the given directory. That also keeps the output of
each run, and the results with sqlite3, which are computed only once.
"""

import argparse
import contextlib
import json
import re
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Iterator
from importlib.metadata import version
from pathlib import Path
from urllib.parse import quote
from xml.etree import ElementTree

from tests.real.nodes import Cluster

GROUPS = [
    "aggregation", "annotations", "basic", "bulk_create", "delete", "get_or_create", "lookup", "many_to_many",
    "queries", "raw_query", "schema", "transaction_hooks", "transactions", "update",
]  # fmt: skip

DJANGO_SETTINGS = """
DATABASES = {databases!r}
SECRET_KEY = "for tests"
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
USE_TZ = False
"""
DJANGO_RESULT = re.compile(r"^(?:FAIL|ERROR|UNEXPECTED SUCCESS): \S+ \((\S+)\)", re.MULTILINE)

SQLALCHEMY_FILES = {
    "pytest.ini": "[pytest]\npython_classes = *Test\n",
    "setup.cfg": "[sqla_testing]\nrequirement_cls = wanted:Requirements\nprofile_file = profiles.txt\n[db]\n",
    "test_suite.py": "from sqlalchemy.testing.suite import *\n",
    "conftest.py": """
from sqlalchemy.dialects import registry
for name in ("quoit", "quoit.quoit"):  # The suite adds the name of the driver.
    registry.register(name, "quoit.client.sql.sqlalchemy", "Dialect")
from sqlalchemy.testing.plugin.pytestplugin import *
""",
    "wanted.py": """
from sqlalchemy.testing import exclusions, provision, requirements

@provision.temp_table_keyword_args.for_db("quoit")
def _temporary(config, engine):
    return {"prefixes": ["TEMPORARY"]}

class Requirements(requirements.SuiteRequirements):
    schemas = property(lambda self: exclusions.closed())  # They need ATTACH.

for name in ("savepoints", "autocommit", "views", "temp_table_names", "ctes", "window_functions",
             "json_type"):
    setattr(Requirements, name, property(lambda self: exclusions.open()))
""",
}

Outcome = tuple[int, list[str]]
"""How many tests have run without being skipped, and the names of those that have failed."""


def run(command: list[str], where: Path, log: Path) -> str:
    with log.open("w") as output:
        subprocess.run([sys.executable, *command], cwd=where, stdout=output, stderr=output)
    return log.read_text()


def django_tests(work: Path) -> Path:
    name = f"django-{version('django')}"
    if not (work / name).exists():
        wanted = f"django=={version('django')}"
        options = ["--quiet", "--no-deps", "--no-binary", "django", "--dest", str(work)]
        subprocess.run([sys.executable, "-m", "pip", "download", *options, wanted], check=True)
        with tarfile.open(work / f"{name}.tar.gz") as sdist:
            tests = [one for one in sdist if one.name.startswith(f"{name}/tests/")]
            # The Python of Debian 12 has no filters.
            sdist.extraction_filter = getattr(tarfile, "data_filter", None)
            sdist.extractall(work, tests)
    return work / name / "tests"


def django(work: Path, store: str, log: Path) -> Outcome:
    databases = {
        alias: {"ENGINE": "quoit.client.sql.django", "NAME": f"{store}/{alias}"}
        if store
        else {"ENGINE": "django.db.backends.sqlite3"}
        for alias in ("default", "other")
    }
    tests = django_tests(work)
    (tests / "compared.py").write_text(DJANGO_SETTINGS.format(databases=databases))
    options = ["--settings=compared", "--parallel=1", "--noinput"]
    output = run(["runtests.py", *options, *GROUPS], tests, log)
    ran = re.search(r"^Ran (\d+) tests.*\n\n(.*)", output, re.MULTILINE)
    if ran is None:
        sys.exit(f"Django's tests did not end; see {log}")
    skipped = re.search(r"skipped=(\d+)", ran.group(2))
    count = int(ran.group(1)) - (int(skipped.group(1)) if skipped else 0)
    return count, sorted(set(DJANGO_RESULT.findall(output)))


def sqlalchemy(work: Path, store: str, log: Path) -> Outcome:
    with tempfile.TemporaryDirectory() as name:
        where = Path(name)
        for file, content in SQLALCHEMY_FILES.items():
            (where / file).write_text(content)
        url = f"quoit:///suite?store={quote(store)}" if store else "sqlite:///suite.db"
        options = ["-q", "--tb=short", "--junitxml=results.xml", f"--dburi={url}"]
        run(["-m", "pytest", *options, "test_suite.py"], where, log)
        if not (where / "results.xml").exists():
            sys.exit(f"SQLAlchemy's tests did not end; see {log}")
        cases = ElementTree.parse(where / "results.xml").iter("testcase")
    ran = [case for case in cases if case.find("skipped") is None]
    failed = [case for case in ran if {"failure", "error"} & {part.tag for part in case}]
    # The name of a class ends with those of the dialect and the driver.
    names = {
        f"{re.split('_sqlite', one.get('classname', ''))[0]}.{one.get('name')}" for one in failed
    }
    return len(ran), sorted(names)


@contextlib.contextmanager
def opened(kind: str) -> Iterator[str]:
    if kind == "memory":
        yield "memory:"
        return
    with tempfile.TemporaryDirectory() as name, Cluster(Path(name)).started() as cluster:
        yield "redis://" + ",".join(node["resp"] for node in cluster.nodes)


def main() -> int:
    suites = {"django": django, "sqlalchemy": sqlalchemy}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--only", choices=suites)
    parser.add_argument("--store", choices=["memory", "nodes"])
    arguments = parser.parse_args()
    work = arguments.directory.resolve()
    work.mkdir(parents=True, exist_ok=True)
    is_good = True
    for kind in [arguments.store] if arguments.store else ["memory", "nodes"]:
        for name in [arguments.only] if arguments.only else suites:
            kept = work / f"{name}-{version(name)}-sqlite3.json"
            if not kept.exists() or kept.stat().st_mtime < Path(__file__).stat().st_mtime:
                kept.write_text(json.dumps(suites[name](work, "", work / f"{name}-sqlite3.log")))
            expected, known = json.loads(kept.read_text())
            log, began_s = work / f"{name}-{kind}.log", time.monotonic()
            with opened(kind) as store:
                count, failed = suites[name](work, store, log)
            new = [test for test in failed if test not in known]
            print(
                f"{name}, {kind}: {count} tests ran in {time.monotonic() - began_s:.0f} s, and {len(failed)} "
                f"failed, {len(new)} only here. With sqlite3, {expected} ran and {len(known)} failed.",
                *new, sep="\n  ", flush=True,
            )  # fmt: skip
            if new or not count:
                print(f"See {log}")
                is_good = False
    return 0 if is_good else 1


if __name__ == "__main__":
    sys.exit(main())
