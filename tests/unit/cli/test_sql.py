"""`quoit sql`, and the transfers behind it."""

import errno
import io
import os
import random
import shutil
import signal
import sqlite3
import struct
import sys
from contextlib import closing, suppress

import pytest

from quoit.cli.main import dispatch
from quoit.client.errors import OutcomeUnknown
from quoit.client.sql import transfer
from quoit.client.sql.remote import Remote
from quoit.client.sql.transfer import ANY_VERSION, PAGE_BYTES, download, upload
from tests.known_limits import beyond


@pytest.fixture
def sql(quoit_memory):
    return lambda *words: dispatch(["sql", *map(str, words), "--url", quoit_memory.url])


@pytest.fixture
def small_pieces(monkeypatch):
    monkeypatch.setattr(transfer, "PIECE_BYTES", 8 * PAGE_BYTES)
    monkeypatch.setattr(transfer, "_PIECE_PAGES", 8)


def make(path, *pragmas):
    """A connection to a new database, which stays open so that its WAL has content."""
    connection = sqlite3.connect(path, isolation_level=None)
    for pragma in ("synchronous = off", *pragmas):
        connection.execute(f"pragma {pragma}")
    connection.execute("create table t(x)")
    connection.execute("insert into t values (zeroblob(100000)), ('Ada')")
    return closing(connection)


@pytest.mark.parametrize(
    "pragmas",
    [(), ("page_size = 512",), ("page_size = 65536", "journal_mode = wal"), ("journal_mode = wal",)]
)  # fmt: skip
def test_a_file_goes_in_and_out(sql, tmp_path, pragmas):
    with make(tmp_path / "in.db", *pragmas) as source:
        assert sql("import", "shop", tmp_path / "in.db") == 0
        assert sql("export", "shop", tmp_path / "out.db") == 0
        with closing(sqlite3.connect(tmp_path / "out.db")) as copy:
            assert list(copy.iterdump()) == list(source.iterdump())
            form = "select * from pragma_page_size, pragma_journal_mode"
            assert copy.execute(form).fetchone() == (PAGE_BYTES, "delete")


@pytest.mark.parametrize("journal", ["delete", "wal"])
def test_an_import_keeps_the_rowids_when_it_changes_the_size_of_pages(sql, tmp_path, journal):
    with make(tmp_path / "in.db", "page_size = 8192", f"journal_mode = {journal}") as source:
        source.execute("delete from t where rowid = 1")
        assert sql("import", "shop", tmp_path / "in.db") == 0
    assert sql("export", "shop", tmp_path / "out.db") == 0
    with closing(sqlite3.connect(tmp_path / "out.db")) as copy:
        assert copy.execute("select rowid, x from t").fetchall() == [(2, "Ada")]


@pytest.mark.parametrize("pragma", ["page_size = 4096", "page_size = 8192", "journal_mode = wal"])
def test_a_file_of_a_newer_sqlite_may_have_syntax_that_pythons_lacks(sql, tmp_path, pragma):
    file, view = tmp_path / "in.db", "CREATE VIEW v AS SELECT FROM THE FUTURE"
    with make(file, pragma) as source:
        source.executescript(f"""
            create view v as select 1; create table u(x); create index i on u(x);
            insert into u(rowid, x) values (7, 'Ada');
            pragma writable_schema = on; update sqlite_master set sql = '{view}' where name = 'v'""")
    assert sql("import", "shop", file) == 2
    content = bytearray(file.read_bytes())
    content[96:100] = (9_000_000).to_bytes(4)
    file.write_bytes(content[: len(content) // 2])
    assert sql("import", "shop", file) == 2
    file.write_bytes(content)
    assert sql("import", "shop", file) == sql("export", "shop", tmp_path / "out.db") == 0
    assert sql("import", "again", tmp_path / "out.db") == 0
    with closing(sqlite3.connect(tmp_path / "out.db")) as copy:
        copy.execute("pragma writable_schema = on")
        assert copy.execute("select sql from sqlite_master where name = 'v'").fetchone() == (view,)
        assert copy.execute("select rowid from u indexed by i where x = 'Ada'").fetchall() == [(7,)]


def test_nothing_is_overwritten_unasked_or_by_a_bad_file(sql, tmp_path, quoit_memory):
    client, good, bad = quoit_memory.client(), tmp_path / "good.db", tmp_path / "bad.db"
    with make(good):
        client.set("shop", "old")
    assert sql("import", "shop", good) == sql("export", "shop", good) == 5
    for content in (b"", b"text" * 5000, good.read_bytes()[:8192]):
        bad.write_bytes(content)
        assert sql("import", "shop", bad, "--replace") == 2
    assert sql("import", "shop", tmp_path) == sql("import", "shop", tmp_path / "none") == 5
    assert sql("import", "new", tmp_path) == sql("import", "new", tmp_path / "none") == 2
    assert sql("export", "shop", bad, "--replace") == sql("export", "none", bad, "--replace") == 4
    assert (client.get("shop"), sorted(tmp_path.iterdir())) == (b"old", [bad, good])
    assert sql("import", "shop", good, "--replace") == 0
    assert (client.get("shop"), client.keys(), client.ttl("shop")) == (
        good.read_bytes(),
        [b"shop"],
        -1,
    )


@pytest.fixture
def imported(sql, tmp_path):
    with make(tmp_path / "in.db"):
        assert sql("import", "shop", tmp_path / "in.db") == 0
    return tmp_path / "in.db"


@pytest.mark.parametrize(("name", "options"), [("out.db", []), ("out.db-wal", ["--replace"])])
def test_an_export_respects_a_file_that_appears_meanwhile(
    sql, imported, tmp_path, monkeypatch, name, options
):
    def slow(*arguments):
        (tmp_path / name).write_bytes(b"theirs")
        return download(*arguments)

    monkeypatch.setattr("quoit.cli.sql.download", slow)
    assert sql("export", "shop", tmp_path / "out.db", *options) == 5
    assert sorted(tmp_path.iterdir()) == [imported, tmp_path / name]
    assert (tmp_path / name).read_bytes() == b"theirs"


@pytest.mark.parametrize("options", [[], ["--replace"]])
@pytest.mark.parametrize(("error", "code"), [(0, 0), (errno.EINVAL, 0), (errno.EIO, 1)])
def test_an_export_makes_the_name_of_its_file_durable(
    sql, imported, tmp_path, monkeypatch, options, error, code
):
    durable = []

    def fsync(descriptor):
        if os.path.samestat(os.fstat(descriptor), tmp_path.stat()):
            durable.extend(os.listdir(descriptor))
            if error:
                raise OSError(error, os.strerror(error))

    monkeypatch.setattr(os, "fsync", fsync)
    assert sql("export", "shop", tmp_path / "out.db", *options) == code
    assert "out.db" in durable


def test_an_export_needs_no_hard_links(sql, imported, tmp_path, monkeypatch):
    def refuse(*_):
        raise PermissionError

    monkeypatch.setattr(os, "link", refuse)
    assert sql("export", "shop", tmp_path / "out.db") == 0
    assert (tmp_path / "out.db").read_bytes() == imported.read_bytes()


@pytest.mark.parametrize("name", ["shop", "{a}b", "a}b", "{}", "a{"])
def test_an_interrupted_upload_leaves_the_old_database(quoit_memory, small_pieces, name):
    client = quoit_memory.client()
    upload(client, name, 0, [b"old"])

    def interrupt(done):
        (scratch,) = client.keys("*:upload:*")
        assert client.ttl(scratch) > 0
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        upload(client, name, ANY_VERSION, [b"new" * 50_000], interrupt)
    assert upload(client, name, 0, [b"new"]) is None
    assert (client.get(name), client.dbsize()) == (b"old", 1)


def test_an_upload_with_a_gap_replaces_nothing(quoit_memory, small_pieces):
    client = quoit_memory.client()
    with pytest.raises(transfer.TransferError):
        upload(client, "shop", 0, [b"new" * 50_000], lambda done: client.flushall())
    assert client.dbsize() == 0


@pytest.mark.parametrize("changed", [1, 5, 70])
def test_a_download_is_one_version_while_others_commit(quoit_memory, small_pieces, changed):
    client, rng = quoit_memory.client(decode_responses=changed == 5), random.Random(changed)
    raw = quoit_memory.client()
    call = raw.execute_command
    version = upload(raw, "shop", 0, [rng.randbytes(100 * PAGE_BYTES)])
    states = {version: raw.get("shop")}

    def commit(done):
        news = call("SQL.BEGIN", "shop", 0, "writer")
        if isinstance(news, int):
            call("SQL.END", "shop", "writer")
            return
        count = rng.randrange(90, 110)
        numbers = rng.sample(range(count), changed)
        pages = [word for one in numbers for word in (one, rng.randbytes(PAGE_BYTES))]
        new = call("SQL.COMMIT", "shop", news[0], "writer", 0, count * PAGE_BYTES, *pages)
        states[new] = raw.get("shop")

    file = io.BytesIO()
    version = download(client, "shop", file, commit)
    assert len(states) > 5 and file.getvalue() == states[version]
    assert isinstance(call("SQL.BEGIN", "shop", 0, "next"), list)


@pytest.mark.parametrize("commits", [10, 1000])
def test_writers_do_not_wait_for_a_download_to_read_the_original_pages(
    quoit_memory, small_pieces, commits
):
    client, pages, added = quoit_memory.client(), 160, 9
    call = client.execute_command
    upload(client, "shop", 0, [b"o" * pages * PAGE_BYTES])
    file, left, read_when_locked = io.BytesIO(), iter(range(commits)), []

    def append(done):
        news = call("SQL.BEGIN", "shop", 0, "writer")
        if isinstance(news, int):
            read_when_locked.append(file.getvalue().count(b"o") // PAGE_BYTES)
        elif next(left, None) is not None:
            first = news[1] // PAGE_BYTES
            numbers = range(first, first + added)
            words = [word for one in numbers for word in (one, b"n" * PAGE_BYTES)]
            call("SQL.COMMIT", "shop", news[0], "writer", 0, numbers.stop * PAGE_BYTES, *words)
        call("SQL.END", "shop", "writer")

    download(client, "shop", file, append)
    assert set(read_when_locked) == ({pages} if commits > 10 else set())
    assert client.get("shop").startswith(file.getvalue())


def test_the_shell_runs_statements_and_stops_at_an_error(sql, capsys, monkeypatch):
    pytest.importorskip("apsw")
    assert sql("shop", "create table t(a, b); insert into t values (1, 'Ada')", ".tables") == 0
    assert capsys.readouterr().out == "t\n"
    script = "begin;\ninsert into t values (2, null);\nselect nothing_;\ncommit;\n"
    monkeypatch.setattr("sys.stdin", io.StringIO(script))
    assert sql("shop") == sql("shop", ".open other") == 1
    assert "no such column" in capsys.readouterr().err
    assert sql("shop", ".mode csv", ".header on", "select *, a from t", ".schema t") == 0
    assert capsys.readouterr().out.splitlines() == ["a,b,a", "1,Ada,1", "CREATE TABLE t(a, b);"]
    assert sql("shop", ".help") == 0
    shown = "".join(capsys.readouterr())
    assert ".tables" in shown and ".restore" not in shown


def test_paths_may_begin_with_a_tilde(sql, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    with make(tmp_path / "in.db"):
        assert sql("import", "shop", "~/in.db") == sql("export", "shop", "~/out.db") == 0
    assert (tmp_path / "out.db").read_bytes() == (tmp_path / "in.db").read_bytes()


def test_a_replaced_file_stays_private_and_linked(sql, tmp_path):
    private, link = tmp_path / "private.db", tmp_path / "link.db"
    private.touch(0o600)
    link.symlink_to(private)
    with make(tmp_path / "in.db"):
        assert sql("import", "shop", tmp_path / "in.db") == 0
    (tmp_path / "private.db-wal").write_bytes(b"commits")
    assert sql("export", "shop", link, "--replace") == 5
    (tmp_path / "private.db-wal").unlink()
    assert sql("export", "shop", link, "--replace") == 0
    assert link.is_symlink() and private.read_bytes() == (tmp_path / "in.db").read_bytes()
    assert private.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("has_wal", [False, True])
def test_a_wal_file_is_imported_where_sqlite_cannot_create_its_index(sql, tmp_path, has_wal):
    with make(tmp_path / "live.db", "journal_mode = wal") as live:
        if has_wal:
            shutil.copy(tmp_path / "live.db-wal", tmp_path / "in.db-wal")
        else:
            live.execute("pragma wal_checkpoint")
        shutil.copy(tmp_path / "live.db", tmp_path / "in.db")
    # Like a read-only directory, this also stops root.
    (tmp_path / "in.db-shm").symlink_to(tmp_path / "none" / "shm")
    assert sql("import", "shop", tmp_path / "in.db") == 0
    assert sql("export", "shop", tmp_path / "out.db") == 0
    with closing(sqlite3.connect(tmp_path / "out.db")) as copy:
        assert copy.execute("select count(*) from t").fetchone() == (2,)


def test_the_half_transaction_of_a_crashed_program_is_not_imported(sql, tmp_path):
    with make(tmp_path / "live.db", "cache_size = 1", "synchronous = normal") as live:
        live.execute("begin")
        live.executemany("insert into t values (zeroblob(9000))", [()] * 50)
        for end in ("", "-journal"):
            shutil.copy(tmp_path / f"live.db{end}", tmp_path / f"in.db{end}")
    assert sql("import", "shop", tmp_path / "in.db") == 0
    assert sql("export", "shop", tmp_path / "out.db") == 0
    with closing(sqlite3.connect(tmp_path / "out.db")) as copy:
        assert copy.execute("select count(*) from t").fetchone() == (2,)
    assert (tmp_path / "in.db-journal").exists()


@pytest.mark.parametrize("page_size", [4096, 8192])
def test_a_file_whose_first_commit_has_crashed_is_refused_as_empty(
    sql, tmp_path, capsys, page_size
):
    with closing(sqlite3.connect(tmp_path / "in.db", isolation_level=None)) as live:
        live.executescript(f"""
            pragma page_size = {page_size}; pragma cache_size = 1;
            begin; create table t(x); insert into t values (zeroblob(900000));
        """)
        journal = (tmp_path / "in.db-journal").read_bytes()
        live.execute("commit")
    (tmp_path / "in.db-journal").write_bytes(journal)
    assert sql("import", "shop", tmp_path / "in.db", "--replace") == 2
    assert "it is empty" in capsys.readouterr().err


@pytest.mark.parametrize(
    "script",
    ["select 5", "select 5 -- five\n", "\ufeff.mode list\r\n\r\nselect\r\n5;\r\n", "select\n5\n\n"],
)
def test_the_shell_reads_scripts_as_people_save_them(sql, capsys, monkeypatch, tmp_path, script):
    pytest.importorskip("apsw")
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "script.sql").write_bytes(script.encode())
    monkeypatch.setattr("sys.stdin", io.StringIO(script))
    assert sql("shop") == sql("shop", ".read ~/script.sql") == 0
    assert capsys.readouterr().out == "5\n5\n"


def test_a_script_that_does_not_commit_has_failed(sql, capsys, monkeypatch):
    pytest.importorskip("apsw")
    monkeypatch.setattr("sys.stdin", io.StringIO("begin;\ncreate table t(x);\n"))
    assert sql("shop") == sql("shop", "begin", "create table t(x)") == 1
    assert capsys.readouterr().err.count("rolled back") == 2


def test_the_tab_key_completes_names_of_the_database(quoit_memory):
    pytest.importorskip("apsw")
    from quoit.cli.sql_shell import SqlShell
    from quoit.client.sql.connection import connect

    with closing(connect(quoit_memory.client(), "shop", isolation_level=None)) as connection:
        connection.execute("create table Sellers(self)")
        connection.execute("create view broken as select * from none_")
        assert SqlShell(connection, "shop").complete_sql("sel", "sel", 0, 3) == [
            "Sellers", "select", "self",
        ]  # fmt: skip


def test_the_shell_has_written_its_output_file_when_it_ends(sql, tmp_path, monkeypatch):
    pytest.importorskip("apsw")
    from quoit.cli.sql_shell import SqlShell

    # At the end of a process, nothing collects the shell in an order that saves the buffers.
    shells, begin = [], SqlShell.__init__
    monkeypatch.setattr(SqlShell, "__init__", lambda *given: shells.append(given) or begin(*given))
    for end in ([], [".quit"], ["select nothing_"]):
        sql("shop", f".output {tmp_path}/out", "select 5", *end)
        assert (tmp_path / "out").read_text() == "5\n"
    if os.path.exists("/dev/full"):
        assert sql("shop", ".output /dev/full", "select 5") == 1


def test_a_script_that_quits_without_a_commit_has_failed(sql, capsys, monkeypatch):
    pytest.importorskip("apsw")
    monkeypatch.setattr("sys.stdin", io.StringIO("begin;\ncreate table t(x);\n.quit\n"))
    assert sql("shop") == sql("shop", "begin", "create table t(x)", ".exit") == 1
    assert capsys.readouterr().err.count("rolled back") == 2
    assert (sql("shop", ".quit", "select nothing_"), sql("shop", ".exit 9")) == (0, 9)


def test_a_statement_of_many_lines_is_not_scanned_once_for_each(sql, capsys, monkeypatch):
    apsw = pytest.importorskip("apsw")
    scanned, incomplete = [], apsw.incomplete
    monkeypatch.setattr(apsw, "incomplete", lambda text: scanned.append(text) or incomplete(text))
    rows = "(1),\n" * 500
    script = (
        f"create table t(x);\ninsert into t values\n{rows}('a\n\n;\nb'); /* c\nd\n*/\n.print done\n"
        "select count(*),\nmax(x)\nfrom t"
    )
    monkeypatch.setattr("sys.stdin", io.StringIO(script))
    assert sql("shop") == 0
    assert capsys.readouterr().out == "done\n501|a\n\n;\nb\n"
    assert len(scanned) < 20


@pytest.mark.parametrize("length", [250, 300])
def test_an_export_to_an_overlong_name_fails_with_a_message(sql, tmp_path, capsys, length):
    assert sql("export", "shop", tmp_path / ("x" * length)) == 1
    assert "File name too long" in capsys.readouterr().err


def test_the_shell_does_not_fail_because_its_reader_has_gone(sql, monkeypatch):
    """As in `quoit sql shop ... | true`. A script would repeat the statements after a failure."""
    pytest.importorskip("apsw")
    reading, writing = os.pipe()
    os.close(reading)
    with suppress(BrokenPipeError), open(writing, "w") as pipe, monkeypatch.context() as patch:
        patch.setattr("sys.stdout", pipe)
        code = sql("shop", "select 5")
    assert code == 0


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="needs a full disk")
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_the_shell_ends_if_it_cannot_get_to_the_next_line(sql, capsys, monkeypatch):
    pytest.importorskip("apsw")
    from quoit.cli.sql_shell import SqlShell

    errors, handle = [], SqlShell.handle_exception

    def counted(shell):
        errors.append(1)
        assert len(errors) < 10
        handle(shell)

    monkeypatch.setattr(SqlShell, "handle_exception", counted)
    monkeypatch.setattr("sys.stdin", io.StringIO(".bail off\n.output /dev/full\nselect 5;\n"))
    assert sql("shop") == 1
    assert capsys.readouterr().err.count("No space left") == 1


def test_a_script_needs_no_last_semicolon_after_one_that_has_failed(
    sql, capsys, monkeypatch, tmp_path
):
    pytest.importorskip("apsw")
    (tmp_path / "bad").write_text("select nothing_")
    (tmp_path / "good").write_text("select 5")
    script = f".bail off\n.read {tmp_path}/bad\n.read {tmp_path}/good\n"
    monkeypatch.setattr("sys.stdin", io.StringIO(script))
    sql("shop")
    assert capsys.readouterr().out == "5\n"


@pytest.mark.parametrize("command", ["shell", "import", "export"])
def test_a_directory_without_a_store_gets_a_warning(command, capsys, monkeypatch, tmp_path):
    pytest.importorskip("apsw")
    monkeypatch.setattr("quoit.cli.server.Server.call", lambda *_: sys.exit(1))
    with pytest.raises(SystemExit):
        dispatch(["sql", command, "shop", f"{tmp_path}/db", "--url", f"file:{tmp_path}/tpyo"])
    assert "there is no store in" in capsys.readouterr().err


def test_the_shell_does_not_call_a_commit_without_an_answer_rolled_back(sql, capsys, monkeypatch):
    pytest.importorskip("apsw")
    commit = Remote.commit

    def without_an_answer(*arguments):
        commit(*arguments)
        raise OutcomeUnknown("maybe applied")

    monkeypatch.setattr(Remote, "commit", without_an_answer)
    # As in a terminal, the shell goes on after the error.
    monkeypatch.setattr(sys, "stdin", io.StringIO(".bail off\nbegin; create table t(x); commit;\n"))
    assert sql("shell", "shop") == 1
    assert "outcome of the commit is unknown" in capsys.readouterr().err.splitlines()[-1]
    assert sql("shell", "shop", "select * from t") == 0


def test_the_shell_takes_both_spellings_that_its_help_gives_for_headers(sql, capsys):
    pytest.importorskip("apsw")
    assert sql("shop", ".mode csv", ".headers on", "select 1 a", ".header off", "select 2") == 0
    assert capsys.readouterr().out.splitlines() == ["a", "1", "2"]


@pytest.mark.parametrize(("typed", "code"), [("", 0), (".quit", 0), (".exit 3", 3), ("begin;", 1)])
def test_the_shell_ends_as_usual_if_it_cannot_save_its_history(
    sql, typed, code, capsys, monkeypatch, tmp_path
):
    pytest.importorskip("apsw")
    monkeypatch.setenv("HOME", str(tmp_path / "missing"))
    monkeypatch.setattr(sys, "stdin", io.StringIO(typed + "\n"))
    for stream in (sys.stdin, sys.stdout):
        monkeypatch.setattr(stream, "isatty", lambda: True)
    assert sql("shop") == code
    assert ("was rolled back" in capsys.readouterr().err) == (code == 1)


def test_a_script_fails_if_it_ends_because_an_error_cannot_be_printed(sql, monkeypatch):
    pytest.importorskip("apsw")

    class Full(io.StringIO):
        def write(self, text):
            if "nope" in text:
                raise OSError(errno.ENOSPC, "No space left on device")
            return super().write(text)

    monkeypatch.setattr(sys, "stdin", io.StringIO(".bail off\nselect nope;\nselect 1;\n"))
    monkeypatch.setattr(sys, "stderr", Full())
    assert sql("shop") == 1


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")
@pytest.mark.parametrize("may_give_away", [True, False])
def test_a_replaced_file_keeps_its_owner_and_group(
    sql, imported, tmp_path, monkeypatch, may_give_away
):
    file, chown = tmp_path / "theirs.db", os.chown
    file.touch(0o640)
    chown(file, 4321, 8765)

    def limited(descriptor, user, group):
        if user != -1 and not may_give_away:
            raise PermissionError
        chown(descriptor, user, group)

    monkeypatch.setattr(os, "fchown", limited)
    assert sql("export", "shop", file, "--replace") == 0
    assert (file.stat().st_uid, file.stat().st_gid) == (4321 if may_give_away else 0, 8765)


@pytest.mark.parametrize("comment", ["-- all", "-- all;", "/* all", "/* all */"])
def test_a_comment_at_the_end_of_a_view_does_not_hide_its_semicolon(sql, capsys, comment):
    assert sql("shop", f"create view v as select 1 {comment}", "create table t(x)", ".schema") == 0
    assert sql("copy", capsys.readouterr().out, ".tables") == 0
    assert capsys.readouterr().out == "t\nv\n"


def test_a_python_file_reaches_the_database_only_through_the_shell(sql, tmp_path, capsys):
    script = tmp_path / "script.py"
    script.write_text("db.execute('create table a(x)'); shell.process_sql('create table b(x)')")
    assert sql("shop", f".read {script}", ".tables") == 0
    assert capsys.readouterr().out == "b\n"


@pytest.mark.parametrize("field", ["st_mode", "st_uid", "st_gid"])
def test_an_export_changes_only_the_file_that_it_has_written(
    sql, imported, tmp_path, monkeypatch, field
):
    file, other = tmp_path / "out.db", tmp_path / "other"
    other.touch(0o600)
    file.touch(0o700)
    with suppress(OSError):
        os.chown(file, 4321, 8765)
    before = other.stat()

    def relinked(client, name, target, progress):
        os.unlink(target.name)
        os.symlink(other, target.name)
        return download(client, name, target, progress)

    monkeypatch.setattr("quoit.cli.sql.download", relinked)
    sql("export", "shop", file, "--replace")
    assert getattr(other.stat(), field) == getattr(before, field)


def test_an_export_over_a_private_file_is_private_from_the_start(
    sql, imported, tmp_path, monkeypatch
):
    def watched(*arguments):
        assert [path.stat().st_mode & 0o77 for path in tmp_path.glob(".out.db.*")] == [0]
        return download(*arguments)

    (tmp_path / "out.db").touch(0o600)
    monkeypatch.setattr("quoit.cli.sql.download", watched)
    assert sql("export", "shop", tmp_path / "out.db", "--replace") == 0


@pytest.mark.parametrize("options", [[], ["--replace"]])
def test_a_new_export_has_the_usual_mode(sql, imported, tmp_path, options):
    (tmp_path / "usual").touch()
    assert sql("export", "shop", tmp_path / "out.db", *options) == 0
    assert (tmp_path / "out.db").stat().st_mode == (tmp_path / "usual").stat().st_mode
    assert not list(tmp_path.glob(".out.db.*"))


def allow_another_user(file, attribute, group=0):
    # The result of `setfacl -m u:4321:rw`. The mode becomes 660, although the group has no rights.
    entries = [(1, 6, -1), (2, 6, 4321), (4, group, -1), (16, 6, -1), (32, 0, -1)]
    rights = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)
    try:
        os.setxattr(file, attribute, rights)
    except (AttributeError, OSError):
        pytest.skip("needs access control lists")
    return rights


def test_a_replaced_file_keeps_its_access_control_list(sql, imported, tmp_path):
    file, attribute = tmp_path / "out.db", "system.posix_acl_access"
    file.touch(0o600)
    rights = allow_another_user(file, attribute)
    assert sql("export", "shop", file, "--replace") == 0
    assert os.getxattr(file, attribute) == rights


@pytest.mark.skipif(os.geteuid() != 0, reason="needs a file of another group")
def test_listed_users_keep_their_rights_if_the_group_cannot_be_kept(
    sql, imported, tmp_path, monkeypatch
):
    def refuse(*_):
        raise PermissionError

    file, attribute = tmp_path / "out.db", "system.posix_acl_access"
    file.touch(0o600)
    without_group = allow_another_user(file, attribute)
    allow_another_user(file, attribute, group=4)
    os.chown(file, -1, 8765)
    monkeypatch.setattr(os, "fchown", refuse)
    assert sql("export", "shop", file, "--replace") == 0
    assert os.getxattr(file, attribute) == without_group


def test_a_replaced_file_gets_no_new_readers_from_its_directory(sql, imported, tmp_path):
    file = tmp_path / "out.db"
    file.touch(0o640)
    allow_another_user(tmp_path, "system.posix_acl_default")
    assert sql("export", "shop", file, "--replace") == 0
    assert "system.posix_acl_access" not in os.listxattr(file)
    assert file.stat().st_mode & 0o777 == 0o640


@pytest.mark.parametrize("journal", ["delete", "wal"])
def test_an_export_warns_of_a_program_that_could_damage_it(
    sql, imported, tmp_path, capsys, journal
):
    file = tmp_path / "out.db"
    with make(file, f"journal_mode = {journal}") as program:
        program.execute("pragma wal_checkpoint(truncate)")
        assert sql("export", "shop", file, "--replace") == 0
    assert ("would damage" in capsys.readouterr().err) == (journal == "wal")


@pytest.mark.parametrize("name", ["x" * 247, "\U0001f600" * 61 + ".db"], ids=["ascii", "wide"])
def test_an_export_may_have_the_longest_name_that_sqlite_can_use(sql, imported, tmp_path, name):
    assert sql("export", "shop", tmp_path / name) == 0
    assert (tmp_path / name).read_bytes() == imported.read_bytes()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs a file of another group")
@pytest.mark.parametrize(("old", "new"), [(0o640, 0o600), (0o664, 0o644)])
def test_the_rights_of_a_group_that_cannot_be_kept_do_not_go_to_the_new_group(
    sql, imported, tmp_path, monkeypatch, old, new
):
    def refuse(*_):
        raise PermissionError

    file = tmp_path / "out.db"
    file.touch()
    file.chmod(old)
    os.chown(file, -1, 8765)
    monkeypatch.setattr(os, "fchown", refuse)
    assert sql("export", "shop", file, "--replace") == 0
    assert (file.stat().st_gid, file.stat().st_mode & 0o777) == (imported.stat().st_gid, new)


@pytest.mark.parametrize("column", ["x collate own unique", "x check(own(x))"])
def test_only_its_program_can_resize_a_file_that_needs_its_functions(sql, tmp_path, column):
    file, resized = tmp_path / "in.db", tmp_path / "resized.db"
    with make(file, "page_size = 1024") as program:
        program.create_collation("own", lambda *_: 0)
        program.create_function("own", 1, len)
        program.execute(f"create table u({column})")
        assert sql("import", "shop", file) == 2
        program.executescript(f"pragma page_size = 4096; vacuum into '{resized}'")
    assert sql("import", "shop", resized) == 0


@pytest.mark.parametrize("mode", ["list", "csv"])
def test_the_shell_prints_a_placeholder_for_a_blob(sql, capsys, mode):
    assert sql("shop", f".mode {mode}", "select x'41'", ".mode insert", "select x'41'") == 0
    first, second = capsys.readouterr().out.splitlines()
    assert first == "<Binary data>" and "X'41'" in second


@pytest.mark.parametrize("module", ["fts5(a)", "rtree(id, low, high)"])
@pytest.mark.parametrize("then", ["", "vacuum"])
def test_the_schema_of_a_virtual_table_can_be_run(sql, capsys, module, then):
    assert sql("shop", f"create virtual table v using {module}; {then}", ".schema") == 0
    schema = capsys.readouterr().out
    assert sql("copy", schema, ".schema") == 0
    assert capsys.readouterr().out == schema


@pytest.mark.parametrize("module", ["fts5(a, content = 'v_content')", "fts4(content=v_content)"])
@pytest.mark.parametrize("then", ["", "vacuum"])
def test_the_schema_creates_external_content_before_it_is_used(sql, capsys, module, then):
    script = f"""
        create table v_content(a); create index i on v_content(a); create virtual table V using {module};
        create trigger g after insert on v_content begin select 1; end; {then}"""
    assert sql("shop", script, ".schema") == 0
    schema = capsys.readouterr().out
    assert sql("copy", schema, ".schema") == 0
    assert capsys.readouterr().out == schema


@pytest.mark.parametrize(
    "rest",
    [
        "fts5(a, b unindexed, content='', contentless_unindexed=1)",
        "fts3(a, content='')",
        "fts5(a, content=v_configs); create table v_configs(a)",
        "fts4(a, content='v_status'); create table v_status(a)",
        "fts5(a); create virtual table w using fts5(c0, content=v_content)",
        "fts5(content='', contentless_unindexed=1, a, v_content unindexed)",
        "fts5(a); create table pragma_table_list(a)",
        "fts5(a -- , content=t\n)",
        "fts4(a /* , content=t */)",
        "fts5(content); create table t(a); "
        "create trigger v after update on t begin update v set content = new.a; end",
        "fts5(a); create index i on v_content(c0)",
        "fts5(a, columnsize=0); create table v_docsize(a); "
        "create trigger g after insert on V_DOCSIZE begin select 1; end",
    ],
)
@pytest.mark.parametrize("then", ["", "vacuum"])
def test_the_schema_can_be_run_whoever_created_a_shadow_table(sql, capsys, rest, then):
    assert sql("shop", f"create virtual table v using {rest}; {then}", ".schema") == 0
    schema = capsys.readouterr().out
    assert sql("copy", schema, ".schema") == 0
    assert capsys.readouterr().out == schema


@pytest.mark.parametrize(
    ("lines", "output"),
    [
        ([".mode csv", "select null, ''"], ",\n"),
        (["create temp table t(a)", ".tables", ".schema"], ""),
        (["create table t(a unique)", ".indices"], ""),
    ],
)
def test_the_shell_shows_less_than_that_of_sqlite3(sql, capsys, lines, output):
    assert sql("shop", *lines) == 0
    assert capsys.readouterr().out == output


def test_a_script_that_turns_bail_off_succeeds_despite_errors(sql, monkeypatch):
    monkeypatch.setattr(sys, "stdin", io.StringIO(".bail off\nselect nothing_here;\n"))
    assert sql("shop") == 0


def test_a_hash_sign_begins_no_comment(sql, monkeypatch):
    monkeypatch.setattr(sys, "stdin", io.StringIO("# a note\nselect 1;\n"))
    assert sql("shop") == 1


def test_the_schema_creates_external_content_with_a_quote_in_its_name_first(sql, capsys):
    tables = """create table "o'k_content"(a);
        create virtual table "o'k" using fts4(content='o''k_content')"""
    assert sql("shop", tables, ".schema") == 0
    assert sql("copy", capsys.readouterr().out) == 0


def test_the_schema_does_not_compare_each_shadow_table_with_each_object(sql, monkeypatch):
    tables = "".join(f"create virtual table v{number} using fts5(a);" for number in range(40))
    assert sql("shop", f"begin; {tables} commit") == 0
    long_runs = []
    monkeypatch.setattr("quoit.client.sql.session.Session._progress", lambda _: long_runs.append(1))
    assert sql("shop", ".schema") == 0
    assert not long_runs


@pytest.mark.parametrize("command", ["import", "export"])
@pytest.mark.parametrize(
    ("number", "has_nohup"),
    [(signal.SIGTERM, False), (signal.SIGHUP, False), (signal.SIGHUP, True)],
)
def test_a_signal_leaves_no_copy_of_the_database(
    sql, tmp_path, monkeypatch, command, number, has_nohup
):
    def interrupted(*_):
        assert os.listdir(work)
        signal.raise_signal(number)
        return 1

    def die(*_):
        pytest.fail("the process would have ended here, without removing its copy")

    work = tmp_path / "work"
    work.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(work))
    monkeypatch.setattr("quoit.cli.sql.upload", interrupted)
    monkeypatch.setattr("quoit.cli.sql.download", interrupted)
    file = tmp_path / "in.db" if command == "import" else work / "out.db"
    before = signal.signal(number, signal.SIG_IGN if has_nohup else die)
    try:
        with make(tmp_path / "in.db", "journal_mode = wal"):
            assert sql(command, "shop", file) == (0 if has_nohup else 130)
    finally:
        signal.signal(number, before)
    assert os.listdir(work) == (["out.db"] if has_nohup and command == "export" else [])


@pytest.mark.parametrize("name", ["", "shop"])
def test_an_import_warns_of_an_empty_name(sql, tmp_path, capsys, name):
    with make(tmp_path / "in.db"):
        assert sql("import", name, tmp_path / "in.db") == 0
    assert ("NAME is empty" in capsys.readouterr().err) == (not name)


def test_the_shell_takes_a_pipe_for_the_name_of_a_file(sql, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert sql("shop", ".output |cat", "select 1") == 0
    assert (tmp_path / "|cat").read_text() == "1\n"


def test_the_shell_prints_infinity_as_a_word_in_json(sql, capsys):
    assert sql("shop", ".mode json", "select 1e999 as x") == 0
    assert '"x": Infinity' in capsys.readouterr().out


@pytest.mark.parametrize(("command", "move"), [("import", upload), ("export", download)])
def test_a_transfer_outlives_its_terminal(sql, tmp_path, monkeypatch, command, move):
    """After `disown`, the command gets no SIGHUP, but can no longer draw its bar."""

    def after_closing(*arguments):
        os.close(window)
        return move(*arguments)

    with make(tmp_path / "import"):
        assert sql("import", "shop", tmp_path / "import") == 0
    window, terminal = os.openpty()
    with (
        io.TextIOWrapper(io.FileIO(terminal, "w"), "utf-8", write_through=True) as stream,
        monkeypatch.context() as patch,
    ):
        patch.setenv("TERM", "xterm")
        patch.setattr(sys, "stderr", stream)
        patch.setattr(f"quoit.cli.sql.{move.__name__}", after_closing)
        assert sql(command, "shop", tmp_path / command, "--replace") == 0


def test_bail_off_continues_only_standard_input(sql, tmp_path, monkeypatch, capsys):
    (tmp_path / "script").write_text("select 1;\nselect nope;\nselect 2;\n")
    script = f".bail off\n.read {tmp_path}/script\nselect 3;\n"
    monkeypatch.setattr(sys, "stdin", io.StringIO(script))
    assert sql("shop") == 0
    assert sql("shop", ".bail off", "select nope", "select 4") == 1
    assert capsys.readouterr().out == "1\n3\n"


def test_a_script_fails_if_its_last_comment_is_not_closed(sql, monkeypatch, capsys):
    monkeypatch.setattr(sys, "stdin", io.StringIO("select 1;\n/* open\nselect 2;\n"))
    assert sql("shop") == 1
    said = capsys.readouterr()
    assert said.out == "1\n"
    assert "Incomplete SQL" in said.err


@pytest.mark.parametrize("name", ["shop", "{shop}test", "updates", "7"])
def test_options_may_come_before_import_and_export(quoit_memory, tmp_path, name):
    url, first, second = quoit_memory.url, str(tmp_path / "in.db"), str(tmp_path / "out.db")
    with make(first) as source:
        assert dispatch(["sql", "--url", url, "import", name, first]) == 0
        assert dispatch(["sql", "--json", f"--url={url}", "export", "--replace", name, second]) == 0
        with closing(sqlite3.connect(second)) as result:
            assert list(result.iterdump()) == list(source.iterdump())


@pytest.mark.parametrize("name", ["import", "export", "shell"])
@pytest.mark.parametrize(
    "first", ["select 1", "SELECT-1", "values(1)", "Analyze", ".tables", "", ";", "/**/"]
)
def test_between_an_option_and_sql_a_command_still_names_a_database(quoit_memory, name, first):
    pytest.importorskip("apsw")
    assert dispatch(["sql", "--url", quoit_memory.url, name, first, "create table t(x)"]) == 0
    assert quoit_memory.client().exists(name)


@pytest.mark.parametrize("name", ["release", "my shop", ".shop"])
def test_a_name_that_could_be_sql_needs_the_options_after_the_command(sql, tmp_path, name):
    """cli.md states this limit."""
    with make(tmp_path / "in.db"):
        assert sql("--url", "memory:", "import", name, tmp_path / "in.db") == 1
        assert sql("import", name, tmp_path / "in.db") == 0


@pytest.mark.parametrize("before", ["", "/* it's\n; */ ", "-- it's\n", "select 1 as [it's];"])
def test_a_text_of_many_lines_is_not_scanned_once_for_each_semicolon(
    sql, capsys, monkeypatch, before
):
    apsw = pytest.importorskip("apsw")
    scanned, incomplete = [], apsw.incomplete
    monkeypatch.setattr(apsw, "incomplete", lambda one: scanned.append(one) or incomplete(one))
    code = "say(''--'', \"[\"); /* */\n" * 100
    script = f"{before}select '{code}' as \"a;\n'b\";\n.print end\n"
    monkeypatch.setattr(sys, "stdin", io.StringIO(script))
    assert sql("shop") == 0
    assert capsys.readouterr().out.endswith(code.replace("''", "'") + "\nend\n")
    assert len(scanned) < 10


@pytest.mark.parametrize("errors", ["strict", "surrogateescape"])
def test_bail_off_does_not_go_on_in_the_middle_of_a_statement(sql, capsys, monkeypatch, errors):
    """Python's locale decides which of the two standard input has."""
    assert sql("shop", "create table t(x); create table u(x); insert into t values (1)") == 0
    script = (
        b".bail off\n" + b"\n" * 9000 + b"create trigger clean after delete on u begin -- caf\xe9\n"
        b"select 1;\n" + b"\n" * 9000 + b"delete from t;\nend;\n"
    )
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(script), "utf-8", errors))
    code = sql("shop")
    capsys.readouterr()
    assert sql("shop", "select count(*) from t") == 0
    assert (code, capsys.readouterr().out) == (1, "1\n")


@pytest.mark.parametrize(
    "line", ["select 'caf\udce9';", "-- caf\udce9", "select\n'a\0b';", "-- a\0b", "\0\0\0"]
)
def test_bail_off_goes_on_after_a_whole_statement_with_invalid_text(sql, capsys, monkeypatch, line):
    monkeypatch.setattr(sys, "stdin", io.StringIO(f".bail off\n{line}\nselect 2;\n"))
    assert sql("shop") == 0
    assert capsys.readouterr().out == "2\n"


@pytest.mark.parametrize("start", ["begin -- a\0b\n", "begin\nselect 'a\0b';\n"])
def test_bail_off_does_not_run_the_rest_of_a_statement_with_a_null_character(
    sql, capsys, monkeypatch, start
):
    assert sql("shop", "create table t(x); create table u(x); insert into t values (1)") == 0
    script = f".bail off\ncreate trigger clean after delete on u {start}delete from t;\nend;\n"
    monkeypatch.setattr(sys, "stdin", io.StringIO(script))
    code = sql("shop")
    capsys.readouterr()
    assert sql("shop", "select count(*) from t") == 0
    assert (code, capsys.readouterr().out) == (1, "1\n")


@pytest.mark.parametrize("pragma", ["page_size = 4096", "page_size = 65536", "journal_mode = wal"])
def test_a_file_that_ends_inside_its_last_page_replaces_nothing(
    sql, tmp_path, quoit_memory, pragma
):
    """SQLite itself reads zeros in place of the missing bytes."""
    file = tmp_path / "in.db"
    with make(file, pragma):
        assert sql("import", "shop", file) == 0
    before = quoit_memory.client().get("shop")
    os.truncate(file, file.stat().st_size - 3000)
    assert sql("import", "shop", file, "--replace") == 2
    assert quoit_memory.client().get("shop") == before


@pytest.mark.parametrize("has_wal", [False, beyond("the missing pages may be in the WAL", True)])
def test_a_truncated_copy_of_a_database_in_use_is_refused(sql, tmp_path, has_wal):
    file, copy = tmp_path / "in.db", tmp_path / "copy.db"
    with make(file, "journal_mode = wal") as source:
        source.execute("pragma wal_checkpoint(truncate)")
        source.execute("pragma user_version = 1")  # Only the first page is in the WAL now.
        copy.write_bytes(file.read_bytes()[: -5 * PAGE_BYTES])
        if has_wal:
            shutil.copy(f"{file}-wal", f"{copy}-wal")
    assert sql("import", "shop", copy) == 2


def test_a_script_that_reads_itself_ends_with_an_error(sql, tmp_path, capsys):
    script = tmp_path / "script"
    script.write_text(f"insert into t values (1);\n.read {script}\n")
    assert sql("shop", "create table t(x)", f".read {script}") == 1
    assert "reads itself" in capsys.readouterr().err
    assert sql("shop", "select count(*) from t") == 0
    assert capsys.readouterr().out == "50\n"


def test_only_nested_files_count_toward_the_limit_of_read(sql, tmp_path):
    (tmp_path / "script").write_text("select 1;\n")
    assert sql("shop", *[f".read {tmp_path}/script"] * 51) == 0


@pytest.mark.parametrize("encoding", ["hex", "rot13", "zlib:replace", "undefined"])
@pytest.mark.parametrize("command", [".output", ".read"])
def test_an_encoding_that_is_not_for_text_is_refused_before_it_empties_a_file(
    sql, tmp_path, capsys, encoding, command
):
    file = tmp_path / "file"
    file.write_text("select 1;\n")
    assert sql("shop", f".encoding {encoding}", f"{command} {file}") == 1
    assert "not an encoding for text" in capsys.readouterr().err
    assert file.read_text() == "select 1;\n"


def test_a_refused_encoding_leaves_the_earlier_one(sql, tmp_path, monkeypatch):
    script = (
        f".bail off\n.encoding latin1:replace\n.encoding hex\n.output {tmp_path}/out\nselect 'é€';"
    )
    monkeypatch.setattr(sys, "stdin", io.StringIO(script))
    assert sql("shop") == 0
    assert (tmp_path / "out").read_bytes() == b"\xe9?\n"


@pytest.mark.parametrize(
    ("line", "status"),
    [(".exit 256", 1), (".quit -512", 1), (".exit 255", 255), (".exit -1", 255), (".exit 259", 3)],
)
def test_only_exit_0_looks_like_a_success(sql, line, status):
    """The operating system keeps only the lowest byte."""
    assert sql("shop", line) % 256 == status


@pytest.mark.parametrize(("reason", "code"), [("'no orders'", 1), ("", 0), ("0", 0), ("4", 4)])
def test_a_python_file_that_exits_with_a_message_has_failed(sql, tmp_path, capsys, reason, code):
    (tmp_path / "check.py").write_text(f"import sys\nsys.exit({reason})\n")
    assert sql("shop", f".read {tmp_path}/check.py") == code
    assert ("no orders" in capsys.readouterr().err) == (code == 1)


@pytest.mark.parametrize("bail", ["on", "off"])
def test_ctrl_c_ends_the_arguments_even_on_a_terminal(sql, capsys, monkeypatch, bail):
    assert sql("shop", "create table t(x); create table old(x); insert into t values (1)") == 0
    begin, presses = Remote.begin, [KeyboardInterrupt()]

    def interrupted(*arguments):
        if presses:
            raise presses.pop()
        return begin(*arguments)

    with monkeypatch.context() as patch:
        patch.setattr(Remote, "begin", interrupted)
        for stream in (sys.stdin, sys.stdout):
            patch.setattr(stream, "isatty", lambda: True)
        code = sql("shop", f".bail {bail}", "insert into old select * from t", "delete from t")
    capsys.readouterr()
    assert sql("shop", "select count(*) from t") == 0
    assert (code, capsys.readouterr().out) == (130, "1\n")


@pytest.mark.parametrize("end", [";\n", ";", "\n; ", "; -- done\n", "; /* done */", ";\n\ufeff"])
@pytest.mark.parametrize("bail", ["on", "off"])
def test_joined_scripts_may_each_begin_with_a_byte_order_mark(sql, capsys, monkeypatch, bail, end):
    """The shell must not end a trigger at its first semicolon, and run the rest of its body."""
    pytest.importorskip("apsw")
    first = (
        f"\ufeff.bail {bail}\ncreate table t(x); create table u(x);\ninsert into t values (1){end}"
    )
    second = "\ufeffcreate trigger clean after delete on u begin\nselect 1;\ndelete from t;\nend;\n"
    monkeypatch.setattr(sys, "stdin", io.StringIO(first + second))
    assert sql("shop") == 0
    assert sql("shop", "select count(*) from t", ".schema u") == 0
    assert (
        capsys.readouterr().out
        == "1\nCREATE TABLE u(x);\nCREATE TRIGGER " + second.partition("trigger ")[2]
    )


@pytest.mark.parametrize("start", ["", ".prompt > >\n"])
def test_a_text_in_a_script_keeps_its_byte_order_marks(sql, capsys, monkeypatch, start):
    pytest.importorskip("apsw")
    value = "a;\ufeff\n\ufeff\ufeffb;\ufeff\n*/\ufeff\n\ufeff"
    monkeypatch.setattr(sys, "stdin", io.StringIO(f"{start}select '{value}';\n"))
    assert sql("shop") == 0
    assert capsys.readouterr().out == value + "\n"
