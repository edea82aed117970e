"""SQLAlchemy, Alembic and Django. `make sql-test` runs their own tests."""

import os
import sqlite3
import subprocess
import sys
import tomllib
from pathlib import Path
from types import SimpleNamespace

import pytest
import redis
import sqlalchemy
from alembic.migration import MigrationContext
from alembic.operations import Operations
from sqlalchemy import Column, Integer, create_engine, exc, make_url, text
from sqlalchemy.orm import Session, declarative_base, scoped_session, sessionmaker

from quoit.client.sql.django.creation import DatabaseCreation
from quoit.client.sql.sqlalchemy import Dialect
from quoit.sql import Connection, redis_of
from tests.known_limits import beyond
from tests.sql.conftest import Connect, column, lose_lock

_PROJECT = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
sqlalchemy.dialects.registry.register(
    "quoit", *_PROJECT["entry-points"]["sqlalchemy.dialects"]["quoit"].split(":")
)


@pytest.mark.parametrize(
    ("address", "store"),
    [
        ("quoit://a,b,c/shop", "redis://a,b,c"),
        ("quoit://ada:p%40ss@a,b:7000/shop?wait=3&timeout=1", "redis://ada:p%40ss@a:7000,b:7000?wait=3"),
        ("quoit:///shop?store=file:./data", "file:./data"),
        ("quoit:///shop?store=rediss://a:1,b:2/3", "rediss://a:1,b:2/3"),
    ],
)  # fmt: skip
def test_urls(address: str, store: str) -> None:
    assert Dialect().create_connect_args(make_url(address))[0] == [store, "shop"]


@pytest.mark.parametrize(
    ("address", "store"),
    [
        ("quoit://ada:p%40ss@/shop?store=rediss://a:1,b:2/3", "rediss://ada:p%40ss@a:1,b:2/3"),
        ("quoit://:p%40ss@/shop?store=rediss://ada@a&wait=3", "rediss://ada:p%40ss@a?wait=3"),
        ("quoit://ada:p%40ss@/shop?store=rediss://bob:own@a", "rediss://bob:own@a"),
        ("quoit://ada:p%40ss@/shop?store=file:./data", "file:./data"),
    ],
)
def test_a_store_takes_the_password_from_where_sqlalchemy_hides_it(
    address: str, store: str
) -> None:
    assert "p%40ss" not in repr(create_engine(address))
    assert Dialect().create_connect_args(make_url(address))[0] == [store, "shop"]


@pytest.mark.parametrize(
    ("address", "store"),
    [
        ("quoit://ada@/shop?store=redis://a", "redis://a"),
        ("quoit://ada:@/shop?store=redis://a", "redis://a"),
        ("quoit:///shop?store=redis://ada@a", "redis://ada@a"),
    ],
)
def test_a_user_without_a_password_counts_only_inside_store(address: str, store: str) -> None:
    """docs/how-to/sql.md states this limit."""
    assert Dialect().create_connect_args(make_url(address))[0] == [store, "shop"]


@pytest.mark.parametrize("address", ["quoit://a", "quoit:///shop", "quoit://a/shop?store=memory:"])
def test_a_wrong_url_gets_the_right_forms(address: str) -> None:
    with pytest.raises(exc.ArgumentError, match="write quoit://"):
        create_engine(address)


def test_alembic_migrates(url: str, con: Connection) -> None:
    con.executescript("insert into t values(1)")
    with create_engine(f"quoit:///shop?store={url}").begin() as connection:
        operations = Operations(MigrationContext.configure(connection))
        operations.add_column("t", Column("y", Integer, server_default="5"))
        with operations.batch_alter_table("t") as batch:
            batch.alter_column("y", new_column_name="z", nullable=False)
    assert column(con, "select z from t") == [5]


def test_sqlalchemy_commits_tasks_and_goes_on_after_a_refusal(
    url: str, con: Connection, db: redis.Redis, process: Connect
) -> None:
    engine = create_engine(f"quoit:///shop?store={url}", pool_size=1)
    with pytest.raises(exc.OperationalError, match="locked"), engine.connect() as connection:
        with connection.begin_nested():
            connection.execute(text("insert into t values(1)"))
            connection.connection.redis.rpush("{shop}mails", 1)
        lose_lock(con)
        process().execute("insert into t values(2)")
        connection.commit()
    with engine.begin() as connection:
        connection.execute(text("insert into t values(3)"))
        connection.connection.redis.rpush("{shop}mails", 3)
    assert (column(con), db.lrange("{shop}mails", 0, -1)) == ([2, 3], [b"3"])


@pytest.mark.parametrize(
    "begin", [sqlalchemy.Engine.connect, Session, lambda one: scoped_session(sessionmaker(one))]
)
def test_tasks_without_statements_follow_the_transactions_of_sqlalchemy(url, db, begin) -> None:
    engine = create_engine(f"quoit:///shop?store={url}")
    owner = begin(engine)
    tasks = redis_of(owner)
    tasks.rpush("{shop}mails", "kept")
    with pytest.raises(KeyError), owner.begin_nested():
        tasks.rpush("{shop}mails", "in a savepoint")
        raise KeyError
    owner.commit()
    tasks.rpush("{shop}mails", "rolled back")
    owner.rollback()
    owner.close()
    with engine.begin() as connection:
        redis_of(connection).rpush("{shop}mails", "next")
    assert db.lrange("{shop}mails", 0, -1) == [b"kept", b"next"]
    with pytest.raises(TypeError, match="not Engine"):
        redis_of(engine)


def test_a_task_raises_the_errors_of_sqlalchemy(url: str, con: Connection) -> None:
    con.execute("begin immediate")
    with Session(create_engine(f"quoit:///shop?store={url}&timeout=0")) as session:
        with pytest.raises(exc.OperationalError, match="database is locked"):
            redis_of(session).rpush("{shop}mails", "Ada")
        with pytest.raises(exc.ProgrammingError, match="hash tag"):
            redis_of(session).rpush("mails", "Ada")


def test_the_block_of_a_savepoint_accepts_no_task_after_its_rollback(url, db) -> None:
    with create_engine(f"quoit:///shop?store={url}").begin() as connection:
        with connection.begin_nested() as savepoint:
            savepoint.rollback()
            with pytest.raises(exc.InvalidRequestError, match="has ended"):
                redis_of(connection).rpush("{shop}mails", "refused")
        redis_of(connection).rpush("{shop}mails", "kept")
    assert db.lrange("{shop}mails", 0, -1) == [b"kept"]


def test_a_class_chooses_the_engine_for_the_tasks_of_a_session(url, db) -> None:
    class Order(declarative_base()):
        __tablename__ = "orders"
        id = Column(Integer, primary_key=True)

    other, engine = create_engine("sqlite://"), create_engine(f"quoit:///shop?store={url}")
    with Session(other, binds={Order: engine}) as session, session.begin():
        tasks = redis_of(session, mapper=Order)
        tasks.rpush("{shop}mails", "kept")
        with pytest.raises(exc.ArgumentError, match="quoit://"), session.begin_nested():
            tasks.rpush("{shop}mails", "undone")
            redis_of(session).rpush("{shop}mails", "elsewhere")
    other.dispose()
    assert db.lrange("{shop}mails", 0, -1) == [b"kept"]


def test_a_transaction_mode_begins_before_the_first_read(url: str, process: Connect) -> None:
    with create_engine(f"quoit:///shop?store={url}&transaction_mode=immediate").begin():  # noqa: SIM117
        with pytest.raises(sqlite3.OperationalError, match="locked"):
            process(timeout=0).execute("create table t(x)")


@pytest.mark.parametrize("mode", ["", "immediate"])
def test_with_autocommit_the_dialect_begins_no_transaction(
    url: str, con: Connection, mode: str
) -> None:
    con.execute("create table notes (text)")
    engine = create_engine(f"quoit:///shop?store={url}&transaction_mode={mode}")
    sqlalchemy.event.listen(engine, "connect", lambda one, _: setattr(one, "autocommit", True))
    with engine.connect() as connection, connection.begin_nested():
        connection.execute(text("insert into notes values ('kept')"))
    assert con.execute("select * from notes").fetchall() == [("kept",)]


_DJANGO = """
import contextlib, django, quoit
from django.conf import settings
settings.configure(
    DATABASES={"default": {"ENGINE": "quoit.client.sql.django", "NAME": "memory:/shop"}},
    INSTALLED_APPS=["django.contrib.contenttypes"],
)
django.setup()
from django.contrib.contenttypes.models import ContentType
from django.db import connection, transaction

def add(name):
    ContentType.objects.create(app_label="new", model=name)
    connection.redis.rpush("{shop}mails", name)

db = quoit.connect("memory:")
connection.creation.create_test_db(verbosity=0, serialize=False)
assert db.keys() == [b"{shop}test"]
with transaction.atomic():
    add("kept")
    with contextlib.suppress(KeyError), transaction.atomic():
        add("undone")
        raise KeyError
assert [one.model for one in ContentType.objects.filter(app_label="new")] == ["kept"]
assert db.lrange("{shop}mails", 0, -1) == [b"kept"]

def lost(*arguments):
    del remote.commit
    raise kind

ran, remote = [], connection.connection._session.shared.remote
for kind in quoit.OutcomeUnknown, KeyboardInterrupt:
    remote.commit = lost
    with contextlib.suppress(kind), transaction.atomic():
        add("unknown")
        transaction.on_commit(lambda: ran.append(1))
    with transaction.atomic():
        add(kind.__name__)
    assert not ran
connection.creation.destroy_test_db("memory:/shop", verbosity=0)
assert db.keys() == [b"{shop}mails"]
"""


def _run(program: str) -> None:
    """Django can be configured only once in a process."""
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
    subprocess.run([sys.executable, "-c", program], env=environment, check=True)


@pytest.mark.long
def test_django_migrates_a_test_database_and_commits_tasks() -> None:
    _run(_DJANGO)


_DJANGO_DEBUG = """
import contextlib, datetime, quoit, redis
from django.conf import settings
settings.configure(
    DEBUG=True, DATABASES={"default": {"ENGINE": "quoit.client.sql.django", "NAME": "memory:/shop"}}
)
from django.db import connection, transaction

cursor = connection.cursor()
cursor.execute("create table t(x)")
remote = connection.connection._session.shared.remote

def fail(*arguments):
    raise error

def commit_before_an_outage(*arguments):
    del remote.commit
    version, remote.pull = remote.commit(*arguments), fail
    if is_lost:
        raise quoit.OutcomeUnknown("maybe applied")
    return version

error = redis.ConnectionError()
for is_lost in False, True:
    remote.commit = commit_before_an_outage
    with contextlib.suppress(quoit.OutcomeUnknown):
        cursor.execute("insert into t values (%s)", [is_lost])
        assert not is_lost
    del remote.pull
assert cursor.execute("select x from t").fetchall() == [(0,), (1,)]

error = KeyboardInterrupt()
connection.connection.create_function("fail", 1, fail)
with contextlib.suppress(KeyboardInterrupt), transaction.atomic():
    cursor.execute("select fail(%s)", [1])

cursor.execute("select %s, %s, %s, %s", ["it's", None, b"a", datetime.date(2000, 1, 2)])
assert connection.queries[-1]["sql"] == "select 'it''s', NULL, X'61', '2000-01-02'"
"""


@pytest.mark.long
def test_the_query_log_of_django_does_not_change_the_outcome_of_a_statement() -> None:
    _run(_DJANGO_DEBUG)


def test_the_test_runner_of_django_prints_no_password() -> None:
    shown = DatabaseCreation(SimpleNamespace(alias="default"))._get_database_display_str
    for setting in ("redis://ada:secret@a,b/{shop}test", "redis://a/{shop}test?password=secret"):
        assert shown(2, setting) == "'default' ('{shop}test')"


_DJANGO_PASSWORD = """
import sys, django, redis
from django.conf import settings
PASSWORD = "ses" + "ame/%41"
database = {"ENGINE": "quoit.client.sql.django", "NAME": "rediss://ada@a,b/shop"}
settings.configure(SECRET_KEY="x", DATABASES={"default": database | {"OPTIONS": {"password": PASSWORD}}})
django.setup()
from django.db import connection
from django.views.debug import ExceptionReporter
from quoit.client.pool import Pool

def client(url, **options):
    found = Pool.from_url(url, **options).connection_kwargs
    logins.append((found["username"], found["password"]))
    return real("memory:")

logins, real, Pool.client = [], Pool.client, client
connection.creation._create_test_db(0, True)
connection.creation._clone_test_db("1", 0)
connection.creation._destroy_test_db("rediss://ada@a,b/test", 0)

def debug_page():
    try:
        connection.cursor().execute("select * from missing")
    except Exception:
        return ExceptionReporter(None, *sys.exc_info()).get_traceback_html()

assert "sesame" not in debug_page()
assert logins == [("ada", PASSWORD)] * 4, logins

def log_in(*arguments, password=PASSWORD):
    raise redis.TimeoutError

def pull(since):
    try:
        log_in()
    except redis.TimeoutError:
        log_in()

connection.connection._session.shared.remote.pull = pull
assert "sesame" not in debug_page()
shell = connection.client.settings_to_cmd_args_env(connection.settings_dict, [])
assert shell[1] == {"QUOIT_URL": "rediss://ada:sesame%2F%2541@a,b"}
"""


@pytest.mark.slow
def test_django_takes_the_password_from_where_it_hides_it() -> None:
    _run(_DJANGO_PASSWORD)


_DJANGO_MISTAKES = """
import socket, sqlite3, sys, apsw, django
from django.conf import settings
silent = socket.create_server(("127.0.0.1", 0))
PASSWORD = "ses" + "ame"
mistakes = [("", {"timeot": 1}), ("", {"cache_mb": 0}), ("?wait=long", {})]
mistakes += [("", {"cache_mb": float("inf")}), ("?retry=3", {})]
mistakes += [("", {"transaction_mode": "immediat"}), ("", {"init_command": ["select 1"]})]
databases = {
    str(number): {
        "ENGINE": "quoit.client.sql.django",
        "NAME": f"redis://ada@127.0.0.1:{silent.getsockname()[1]}/shop{query}",
        "OPTIONS": {"password": PASSWORD, **options},
    }
    for number, (query, options) in enumerate(mistakes)
}
settings.configure(SECRET_KEY="x", DATABASES={"default": {}, **databases})
django.setup()
from django.db import connections
from django.views.debug import ExceptionReporter

def debug_page(alias):
    try:
        connections[alias].ensure_connection()
    except Exception:
        return ExceptionReporter(None, *sys.exc_info()).get_traceback_html()

for alias in databases:
    assert "sesame" not in debug_page(alias), alias
apsw.connection_hooks.append(lambda sqlite: sqlite.pragma("journal_mode", "wal"))
del connections["0"].settings_dict["OPTIONS"]["timeot"]
page = debug_page("0")
assert "apsw.connection_hooks, such as" in page and "sesame" not in page

def give_up(_):
    raise sqlite3.OperationalError("too slow")

apsw.connection_hooks[:] = [give_up]
assert "sesame" not in debug_page("0")
"""


@pytest.mark.slow
def test_a_mistake_in_the_settings_of_django_does_not_show_the_password() -> None:
    _run(_DJANGO_MISTAKES)


_DJANGO_TIME_LIMIT = """
import signal, socket, sys, threading, django
from django.conf import settings
silent = socket.create_server(("127.0.0.1", 0))
settings.configure(SECRET_KEY="x", DATABASES={"default": {
    "ENGINE": "quoit.client.sql.django",
    "NAME": f"redis://ada@127.0.0.1:{silent.getsockname()[1]}/shop?socket_connect_timeout=30",
    "OPTIONS": {"password": "ses" + "ame"},
}})
django.setup()
from django.db import connection
from django.views.debug import ExceptionReporter
from quoit.client.sql.django import base
if IS_LATER:
    # This leaves the login to the program's statement, as after a broken connection.
    base.register = lambda connection: None

class TooSlow(Exception):
    pass

def give_up(*_):
    raise TooSlow

def interrupt_login():
    global accepted
    accepted, _ = silent.accept()
    accepted.recv(1)
    signal.pthread_kill(threading.main_thread().ident, signal.SIGALRM)

def debug_page():
    try:
        connection.cursor().execute("select 1")
    except TooSlow:
        return ExceptionReporter(None, *sys.exc_info()).get_traceback_html()

signal.signal(signal.SIGALRM, give_up)
threading.Thread(target=interrupt_login, daemon=True).start()
assert "sesame" not in debug_page()
"""


@pytest.mark.slow
@pytest.mark.parametrize("is_later", [False, True])
def test_a_time_limit_during_the_login_does_not_show_the_password(is_later: bool) -> None:
    _run(f"IS_LATER = {is_later}{_DJANGO_TIME_LIMIT}")


_DJANGO_OTHER_LIMITS = """
import signal, sys, django, redis
from django.conf import settings
database = {"ENGINE": "quoit.client.sql.django", "NAME": "memory:/shop"}
settings.configure(SECRET_KEY="x", DATABASES={"default": database})
django.setup()
from django.db import connection
from django.views.debug import ExceptionReporter

def give_up(*_):
    raise KIND("too slow")

# The login has to look like a function of redis-py.
module = {"__name__": "redis.connection", "signal": signal}
exec("def log_in(*_, password='ses' + 'ame'): signal.raise_signal(signal.SIGALRM)", module)

def refuse(*arguments):
    raise redis.ResponseError

def debug_page():
    try:
        connection.cursor().execute("create table t(x)")
    except Exception as error:
        assert str(error) == "too slow"
        return ExceptionReporter(None, *sys.exc_info()).get_traceback_html()

signal.signal(signal.SIGALRM, give_up)
connection.ensure_connection()
remote = connection.connection._session.shared.remote
remote.commit = refuse
setattr(remote, COMMAND, module["log_in"])
assert "sesame" not in debug_page()
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "kind"), [("begin", "sqlite3.OperationalError"), ("end", "RuntimeError")]
)
def test_a_time_limit_hides_the_password_whatever_it_raises_and_even_after_a_refusal(
    command: str, kind: str
) -> None:
    _run(f"import sqlite3; COMMAND, KIND = {command!r}, {kind}{_DJANGO_OTHER_LIMITS}")


_DJANGO_JSON = """
import django, quoit, quoit.sql
from django.conf import settings
database = {"ENGINE": "quoit.client.sql.django", "NAME": "memory:/shop", "OPTIONS": {"timeout": 0}}
settings.configure(DATABASES={"default": database}, INSTALLED_APPS=["django.contrib.contenttypes"])
django.setup()
from django.contrib.contenttypes.models import ContentType
from django.db.models.functions import JSONObject

writer = quoit.sql.connect(quoit.connect("memory:"), "shop")
writer.executescript("create table django_content_type(model); insert into django_content_type values(1)")
writer.execute("begin immediate")
assert list(ContentType.objects.values_list(JSONObject(a="model"))) == [({"a": 1},)]
"""


@pytest.mark.long
def test_django_reads_json_while_another_process_writes() -> None:
    _run(_DJANGO_JSON)


def _creation(name: str, test_name: str | None = None) -> DatabaseCreation:
    settings = {"NAME": name, "TEST": {"NAME": test_name}}
    return DatabaseCreation(SimpleNamespace(settings_dict=settings))


@pytest.mark.parametrize(("name", "clone"), [("shop", "{shop}_1"), ("{shop}test", "{shop}test_1")])
def test_the_clones_for_parallel_tests_keep_the_hash_tag(name: str, clone: str) -> None:
    assert _creation(f"file:x/{name}").get_test_db_clone_settings("1")["NAME"] == f"file:x/{clone}"


@pytest.mark.parametrize("query", ["", "?wait=3"])
def test_each_worker_of_pytest_django_gets_a_database_in_the_same_store(query: str) -> None:
    name = f"redis://a,b/shop{query}"
    found = _creation(name, f"test_{name}_gw0")._get_test_db_name()
    assert found == f"redis://a,b/{{shop}}test_gw0{query}"


@pytest.mark.parametrize(("tox", "suffix"), [("", "_gw0"), ("py3", "_py3_gw0")])
def test_the_suffix_of_pytest_django_does_not_end_up_in_an_option(
    monkeypatch: pytest.MonkeyPatch, tox: str, suffix: str
) -> None:
    monkeypatch.setenv("TOX_PARALLEL_ENV", tox)
    monkeypatch.setenv("PYTEST_XDIST_WORKER", "gw0")
    creation = _creation("redis://a/shop", f"rediss://b/{{shop}}test?ssl_ca_certs=a_b.pem{suffix}")
    assert creation._get_test_db_name() == f"rediss://b/{{shop}}test{suffix}?ssl_ca_certs=a_b.pem"


_DJANGO_MIRROR = """
import django
from django.conf import settings
def database(user):
    options = {"password": f"of-{user}", "timeout": 0}
    return {"ENGINE": "quoit.client.sql.django", "NAME": f"redis://{user}@a/shop", "OPTIONS": options}
mirror = database("reader") | {"TEST": {"MIRROR": "default"}}
settings.configure(DATABASES={"default": database("ada"), "mirror": mirror})
django.setup()
from django.db import transaction
from django.test.utils import setup_databases
from quoit.client.pool import Pool

def client(url):
    assert url == "redis://ada:of-ada@a", url
    return real("memory:")

real, Pool.client = Pool.client, client
setup_databases(0, False)
with transaction.atomic(), transaction.atomic("mirror"):  # as a TestCase does
    pass
"""


@pytest.mark.slow
def test_a_mirror_in_tests_has_the_login_of_its_primary_and_does_not_wait_for_it() -> None:
    _run(_DJANGO_MIRROR)


_DJANGO_CACHES = """
import django
from django.conf import settings
from django.core import checks
REDIS = "django.core.cache.backends.redis.RedisCache"
POOL = {"pool_class": "quoit.client.Pool"}
settings.configure(
    DATABASES={"default": {"ENGINE": "quoit.client.sql.django", "NAME": "redis://a,b,c:6379/shop"}},
    CACHES={
        "default": {"BACKEND": REDIS, "LOCATION": ["redis://d,b"], "OPTIONS": POOL},
        "text": {"BACKEND": REDIS, "LOCATION": "redis://a:7379/0,redis://d"},
        "plain": {"BACKEND": REDIS, "LOCATION": "redis://c"},
        "numbered": {"BACKEND": REDIS, "LOCATION": ["redis://a,b/1"], "OPTIONS": POOL},
        "option": {"BACKEND": REDIS, "LOCATION": "redis://a:7379", "OPTIONS": {"db": "1"}},
        "elsewhere": {"BACKEND": REDIS, "LOCATION": "redis://a:6379,redis://b/0"},
        "socket": {"BACKEND": REDIS, "LOCATION": "unix:///redis.sock"},
        "local": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"},
    },
)
django.setup()
found = checks.run_checks(tags=["database"], databases=["default"])
assert [one.msg.split("'")[1] for one in found] == ["default", "text", "plain"], found
"""


@pytest.mark.slow
def test_django_warns_of_a_cache_that_would_delete_the_database() -> None:
    _run(_DJANGO_CACHES)


_DJANGO_ERRORS = """
import pickle, sqlite3, pytest, quoit.sql
from django.conf import settings
database = {"ENGINE": "quoit.client.sql.django", "NAME": "memory:/shop", "OPTIONS": {"timeout": 0}}
settings.configure(DATABASES={"default": database})
from django import db

writer = quoit.sql.connect("memory:", "shop")
writer.execute("begin immediate")
for key, kind in ("untagged", "ProgrammingError"), ("{shop}key", "OperationalError"):
    with pytest.raises(getattr(db, kind)) as raised:
        db.connection.redis.set(key, 1)
    assert isinstance(raised.value, getattr(sqlite3, kind))
assert pickle.loads(pickle.dumps(raised.value)).sqlite_errorname == "SQLITE_BUSY"
"""


@pytest.mark.slow
def test_the_errors_of_tasks_are_those_of_django_and_of_sqlite3() -> None:
    _run(_DJANGO_ERRORS)


_OLD_DJANGO = """
import django, pytest
from django.core.exceptions import ImproperlyConfigured
from quoit.client.sql.django.base import DatabaseWrapper

django.VERSION = (5, 0, 0, "final", 0)
with pytest.raises(ImproperlyConfigured, match="Django 5.1 or later"):
    DatabaseWrapper({"NAME": "memory:/shop", "OPTIONS": {}}).get_connection_params()
"""


@pytest.mark.slow
def test_the_error_for_an_old_django_names_the_version_that_works() -> None:
    _run(_OLD_DJANGO)


def test_an_engine_keeps_the_directory_of_its_first_connection(
    url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    directories = []

    def connect(store: str, name: str, **options: object) -> Connection:
        directories.append(Path(store.removeprefix("file:")).absolute())
        return Connection(url, name)

    monkeypatch.setattr("quoit.client.sql.dbapi.connect", connect)
    engine = create_engine("quoit:///shop?store=file:./data")
    monkeypatch.chdir(tmp_path)
    with engine.connect():
        monkeypatch.chdir(tmp_path.parent)
        engine.connect().close()
    assert directories == [tmp_path / "data"] * 2


_DJANGO_DIRECTORIES = """
import os
from django.conf import settings
places = {"default": "./data", "bare": "data", "slash": f"{os.getcwd()}/data/", "other": "data2"}
backend = "django.core.cache.backends.redis.RedisCache"
settings.configure(
    DATABASES={"default": {"ENGINE": "quoit.client.sql.django", "NAME": f"file:{os.getcwd()}/data/shop"}},
    CACHES={name: {"BACKEND": backend, "LOCATION": f"file:{path}"} for name, path in places.items()},
)
from django.db import connection
found = connection.validation.check()
assert [one.msg.split("'")[1] for one in found] == ["default", "bare", "slash"], found
"""


@pytest.mark.slow
def test_django_warns_of_a_cache_however_its_directory_is_written() -> None:
    _run(_DJANGO_DIRECTORIES)


_DJANGO_HINT = r"""
import re
from django.conf import settings
cache = {
    "BACKEND": "django.core.cache.backends.redis.RedisCache",
    "LOCATION": "redis://host1,host2,host3/1",
    "OPTIONS": {"pool_class": "quoit.client.Pool"},
}
settings.configure(
    DATABASES={"default": {"ENGINE": "quoit.client.sql.django", "NAME": "redis://host1,host2,host3/shop"}},
    CACHES={"default": cache},
)
from django.db import connection
(warning,) = connection.validation.check()
cache["LOCATION"] = re.findall(r'\["(.*)"\]', warning.hint)
assert cache["LOCATION"] and not connection.validation.check(), warning.hint
"""


@pytest.mark.slow
def test_a_cache_that_follows_the_hint_of_djangos_warning_is_safe() -> None:
    _run(_DJANGO_HINT)


def test_the_last_option_counts_even_before_sqlalchemy_2_0_11(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delattr(sqlalchemy.URL, "normalized_query")
    address = make_url("quoit:///shop?store=memory:&timeout=10&timeout=20")
    args, options = Dialect().create_connect_args(address)
    assert (args, options["timeout"]) == (["memory:", "shop"], 20)


def test_a_savepoint_does_not_hide_why_its_transaction_has_failed(url, process) -> None:
    writer = process()
    writer.executescript("create table t(x); create table u(x)")
    with Session(create_engine(f"quoit:///shop?store={url}&cache_mb=0.001")) as session:
        with pytest.raises(exc.OperationalError, match="is locked"), session.begin_nested():
            session.execute(text("select * from t"))
            writer.execute("insert into u values(1)")
            session.execute(text("select * from u"))
        with pytest.raises(exc.OperationalError, match="has failed"):
            session.commit()
        session.rollback()
        assert session.scalar(text("select x from u")) == 1


_DJANGO_INTERRUPT = """
import pytest, quoit
from django.conf import settings
settings.configure(DATABASES={"default": {"ENGINE": "quoit.client.sql.django", "NAME": "memory:/shop"}})
from django.db import OperationalError, connection, transaction

def interrupt():
    raise KeyboardInterrupt

cursor, hooks = connection.cursor(), []
cursor.execute("create table t(x)")
connection.connection.create_function("interrupt", 0, interrupt)
"""

_DJANGO_NESTED = """
with pytest.raises(KeyboardInterrupt), transaction.atomic(), transaction.atomic():
    cursor.execute("select interrupt()")
with pytest.raises(OperationalError, match="has failed"), transaction.atomic():
    cursor.execute("insert into t values(1)")
    connection.redis.rpush("{shop}mails", 1)
    transaction.on_commit(lambda: hooks.append(1))
    with pytest.raises(KeyboardInterrupt), transaction.atomic():
        cursor.execute("select interrupt()")
with transaction.atomic():
    cursor.execute("insert into t values(2)")
assert cursor.execute("select x from t").fetchall() == [(2,)]
assert not hooks and not quoit.connect("memory:").exists("{shop}mails")
"""


@pytest.mark.long
def test_an_atomic_block_raises_if_its_transaction_has_failed_in_an_inner_one() -> None:
    _run(_DJANGO_INTERRUPT + _DJANGO_NESTED)


@pytest.mark.parametrize(("mode", "left"), [("", [1]), ("immediate", [])])
def test_with_a_transaction_mode_a_migration_cannot_turn_foreign_keys_off(url, con, mode, left):
    con.executescript("""
        create table parent(id integer primary key, y); insert into parent values(1, 1);
        create table child(x references parent on delete cascade); insert into child values(1)""")
    engine = create_engine(f"quoit:///shop?store={url}&transaction_mode={mode}")
    sqlalchemy.event.listen(engine, "connect", lambda new, _: new.execute("pragma foreign_keys=on"))
    with engine.begin() as connection:
        operations = Operations(MigrationContext.configure(connection))
        operations.execute("pragma foreign_keys=off")
        with operations.batch_alter_table("parent") as batch:
            batch.drop_column("y")
    assert column(con, "select x from child") == left


_DJANGO_WITHOUT_NAME = """
import os, types
from django.conf import settings
settings.configure()
from quoit.client.sql.django.validation import DatabaseValidation

def warnings(name):
    connection = types.SimpleNamespace(settings_dict={"NAME": name}, alias="default")
    return [one.id for one in DatabaseValidation(connection).check()]

os.makedirs("var/store")
open("var/store/node.json", "w").close()
for name in "file:./data", f"file:{os.getcwd()}/data?wait=3", "file:var/store":
    assert warnings(name) == ["quoit.W002"], name
for name in "file:./data/shop", "file:var/store/shop", "memory:/data":
    assert not warnings(name), name
"""


@pytest.mark.long
def test_django_warns_of_a_directory_without_the_name_of_a_database(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    _run(_DJANGO_WITHOUT_NAME)


_DJANGO_CACHE_HINT = """
import types
from django.conf import settings
cache = {"BACKEND": "RedisCache", "OPTIONS": {"pool_class": "quoit.client.Pool"}}
settings.configure(CACHES={"default": cache})
from quoit.client.sql.django.validation import DatabaseValidation

def hints(store, location):
    cache["LOCATION"] = [location]
    connection = types.SimpleNamespace(settings_dict={"NAME": f"{store}/shop"}, alias="default")
    return [one.hint for one in DatabaseValidation(connection).check()]

for store, example in (
    ("file:./data", "file:./data?db=1"),
    ("memory:", "memory:?db=1"),
    ("redis://host1,host2,host3", "redis://host1,host2,host3/1"),
    ("redis://host1,host2,host3/1", "redis://host1,host2,host3/2"),
):
    [hint] = hints(store, store)
    assert example in hint, hint
    assert not hints(store, example)
"""


@pytest.mark.long
def test_django_suggests_a_cache_address_for_the_kind_of_store(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    _run(_DJANGO_CACHE_HINT)


_DJANGO_RELEASE = """
from contextlib import nullcontext

# Without autocommit, the outermost block is a savepoint, whose release commits.
transaction.set_autocommit(False)
for inner in nullcontext, transaction.atomic, nullcontext:
    transaction.clean_savepoints()
    with pytest.raises(OperationalError, match="has failed"), transaction.atomic():
        cursor.execute("insert into t values(1)")
        with pytest.raises(KeyboardInterrupt), inner():
            cursor.execute("select interrupt()")
    transaction.rollback()
with transaction.atomic():
    cursor.execute("insert into t values(2)")
transaction.rollback()
assert cursor.execute("select x from t").fetchall() == [(2,)]
"""


@pytest.mark.long
def test_django_does_not_release_a_savepoint_of_a_failed_transaction() -> None:
    _run(_DJANGO_INTERRUPT + _DJANGO_RELEASE)


_DJANGO_MIGRATION = """
with pytest.raises(KeyboardInterrupt), connection.schema_editor() as editor:
    editor.execute("drop table t")
    editor.execute("select interrupt()")
assert not connection.in_atomic_block
assert cursor.execute("select x from t").fetchall() == []
assert cursor.execute("pragma foreign_keys").fetchall() == [(1,)]
"""


@pytest.mark.long
def test_a_failed_migration_raises_its_own_error_and_is_rolled_back() -> None:
    _run(_DJANGO_INTERRUPT + _DJANGO_MIGRATION)


@pytest.mark.parametrize("driver", ["quoit", "sqlite"])
def test_a_session_block_ends_silently_after_a_caught_error_of_a_flush(url, tmp_path, driver):
    class Row(declarative_base()):
        __tablename__ = "t"
        x = Column(Integer, primary_key=True)

    place = f"shop?store={url}&" if driver == "quoit" else f"{tmp_path}/shop?"
    engine = create_engine(f"{driver}:///{place}timeout=0")
    Row.metadata.create_all(engine)
    with engine.connect() as writer, Session(engine) as session:

        def fail() -> None:
            session.add(Row(x=1))
            with pytest.raises(exc.OperationalError, match="is locked"):
                session.begin_nested()

        writer.execute(text("begin immediate"))
        with session.begin():
            fail()
        assert session.get(Row, 1) is None
        fail()
        with pytest.raises(exc.PendingRollbackError):
            session.commit()
    engine.dispose()


_DJANGO_CAUGHT = {
    "no savepoint": """
with transaction.atomic():
    cursor.execute("insert into t values(1)")
    with pytest.raises(KeyboardInterrupt), transaction.atomic(savepoint=False):
        cursor.execute("select interrupt()")
assert cursor.execute("select x from t").fetchall() == []
""",
    "second commit": """
from unittest import mock

transaction.set_autocommit(False)
cursor.execute("insert into t values(1)")
with mock.patch("quoit.client.sql.remote.Remote.commit", side_effect=quoit.OutcomeUnknown("")):
    with pytest.raises(quoit.OutcomeUnknown):
        transaction.commit()
transaction.commit()
assert cursor.execute("select x from t").fetchall() == []
""",
}


@pytest.mark.long
@pytest.mark.parametrize("case", _DJANGO_CAUGHT)
def test_django_goes_on_silently_after_a_caught_error(case: str) -> None:
    _run(_DJANGO_INTERRUPT + _DJANGO_CAUGHT[case])


_DJANGO_OUTAGE = """
import redis
from unittest import mock

outage = mock.patch("quoit.client.sql.remote.Remote._call", side_effect=redis.ConnectionError)
with pytest.raises(OperationalError), connection.schema_editor() as editor:
    editor.execute("drop table t")
    outage.start()
    with mock.patch("quoit.client.sql.shared.Shared.prolong", side_effect=redis.ConnectionError):
        editor.execute("select 1")
outage.stop()
assert connection.cursor().execute("select x from t").fetchall() == []
assert connection.cursor().execute("pragma foreign_keys").fetchall() == [(1,)]
"""


@pytest.mark.long
def test_foreign_keys_are_on_after_an_outage_in_the_middle_of_a_migration() -> None:
    _run(_DJANGO_INTERRUPT + _DJANGO_OUTAGE)


_DJANGO_EDITOR_ENDS = {
    "before": """
import quoit.sql

writer = quoit.sql.connect("memory:", "shop")
writer.execute("begin immediate")
cursor.execute("pragma busy_timeout=0")
with pytest.raises(OperationalError, match="is locked"), connection.schema_editor():
    pass
""",
    "commit": """
with pytest.raises(OperationalError, match="nothing of"), connection.schema_editor():
    connection.redis.lset("{shop}missing", 0, 1)
""",
    "after": """
import redis
from unittest import mock

outage = mock.patch("quoit.client.sql.remote.Remote._call", side_effect=redis.ConnectionError)
with connection.schema_editor() as editor:
    editor.execute("insert into t values(1)")
    transaction.on_commit(outage.start)
outage.stop()
assert cursor.execute("select x from t").fetchall() == [(1,)]
""",
}


@pytest.mark.long
@pytest.mark.parametrize("when", _DJANGO_EDITOR_ENDS)
def test_foreign_keys_are_on_after_a_failure_at_the_ends_of_a_migration(when: str) -> None:
    check = 'assert cursor.execute("pragma foreign_keys").fetchall() == [(1,)]'
    _run(_DJANGO_INTERRUPT + _DJANGO_EDITOR_ENDS[when] + check)


_DJANGO_EDITOR_FAILS = {
    "in deferred SQL": """
with pytest.raises(KeyboardInterrupt), connection.schema_editor() as editor:
    editor.execute("drop table t")
    editor.deferred_sql.append("select interrupt()")
""",
    "before deferred SQL": """
with pytest.raises(OperationalError, match="has failed"), connection.schema_editor() as editor:
    editor.execute("drop table t")
    editor.deferred_sql.append("select 1")
    with pytest.raises(KeyboardInterrupt):
        editor.execute("select interrupt()")
""",
    "in the check of foreign keys": """
import redis
from unittest import mock

outage = mock.patch("quoit.client.sql.shared.Shared.prolong", side_effect=redis.ConnectionError)
with pytest.raises(OperationalError), connection.schema_editor() as editor:
    editor.execute("drop table t")
    outage.start()
outage.stop()
""",
    "inside an atomic block": """
with connection.constraint_checks_disabled():
    with pytest.raises(OperationalError, match="has failed"), transaction.atomic():
        cursor.execute("insert into t values(1)")
        with pytest.raises(OperationalError), connection.schema_editor() as editor:
            editor.execute("select interrupt()")
""",
    "without autocommit": """
transaction.set_autocommit(False)
with pytest.raises(OperationalError), connection.schema_editor() as editor:
    editor.execute("select interrupt()")
assert not transaction.get_autocommit()
transaction.rollback()
transaction.set_autocommit(True)
""",
}

_DJANGO_IS_LIKE_NEW = """
assert transaction.get_autocommit()
assert connection.cursor().execute("select x from t").fetchall() == []
assert connection.cursor().execute("pragma foreign_keys").fetchall() == [(1,)]
"""


@pytest.mark.long
@pytest.mark.parametrize("where", _DJANGO_EDITOR_FAILS)
def test_a_failed_migration_is_reported_and_leaves_a_working_connection(where: str) -> None:
    _run(_DJANGO_INTERRUPT + _DJANGO_EDITOR_FAILS[where] + _DJANGO_IS_LIKE_NEW)


_REFUSED_HOOK = """
import apsw.bestpractice, pytest, sqlalchemy
from django.conf import settings
from django.db import connection

sqlalchemy.dialects.registry.register("quoit", "quoit.client.sql.sqlalchemy", "Dialect")
settings.configure(DATABASES={"default": {"ENGINE": "quoit.client.sql.django", "NAME": "memory:/shop"}})
apsw.connection_hooks.append(apsw.bestpractice.connection_wal)
for connect in sqlalchemy.create_engine("quoit:///shop?store=memory:").connect, connection.cursor:
    with pytest.raises(apsw.BusyError, match="connection_hooks"):
        connect()
"""


@pytest.mark.slow
def test_the_frameworks_pass_on_the_busy_error_of_a_refused_hook() -> None:
    _run(_REFUSED_HOOK)


_BEGINS_AGAIN = "in a listener of `begin`, redis_of begins the transaction again"


@pytest.mark.parametrize(
    "name", ["before_cursor_execute", beyond(_BEGINS_AGAIN, "begin", raises=RecursionError)]
)
def test_a_listener_of_the_engine_can_add_a_task(url: str, db: redis.Redis, name: str) -> None:
    def add_task(connection, *_):
        redis_of(connection).rpush("{shop}mails", "Ada")

    engine = create_engine(f"quoit:///shop?store={url}")
    with engine.connect() as connection:
        sqlalchemy.event.listen(engine, name, add_task)
        connection.execute(text("select 1"))
        connection.commit()
    assert db.lrange("{shop}mails", 0, -1) == [b"Ada"]
