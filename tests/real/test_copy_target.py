"""`quoit copy` into a target that clients are using."""

from random import Random

import pytest
import redis

import quoit
from quoit.copying import copier, guarding
from quoit.copying.errors import Unreachable
from quoit.copying.store import Store
from quoit.copying.writing import scratch_prefix
from tests.compare.real import FAR_S
from tests.known_limits import beyond
from tests.real.nodes import sure, until
from tests.real.test_copy import (  # noqa: F401  (fixtures)
    CONTRACT,
    LIBRARY,
    copy,
    follow,
    interrupt,
    new,
    old,
    servers,
    small_pieces,
    snapshot,
    state,
    then,
    unusual,
)

# ruff: noqa: F811  (Tests name the fixtures that are imported.)

pytestmark = pytest.mark.slow

VALUES = {
    "string": "SET key old",
    "small": "RPUSH key old",
    "large": "RPUSH key" + " old" * 300,
}


@pytest.mark.parametrize("size", VALUES)
@pytest.mark.parametrize("into_redis", [False, True])
def test_a_key_that_a_client_creates_just_before_the_copy_does_is_left_alone(
    old, new, small_pieces, monkeypatch, size, into_redis
):
    source, target = (new, old) if into_redis else (old, new)
    source.play(f"{VALUES[size]} | EXPIREAT key {FAR_S}")
    write = copier.write

    def write_second(store, db, values, *more):
        if values:
            target.play("SET key acknowledged NX")
        return write(store, db, values, *more)

    monkeypatch.setattr(copier, "write", write_second)
    assert copy(source.url, target.url) == 5
    assert target.all([("GET", "key"), ("TTL", "key"), ("DBSIZE",)]) == [b"acknowledged", -1, 1]


@pytest.mark.parametrize("size", VALUES)
def test_a_key_that_expires_while_it_is_written_is_no_failure(
    old, new, small_pieces, monkeypatch, capsys, size
):
    old.play(VALUES[size])
    write = copier.write

    def write_late(store, db, values, *more):
        if values:
            old.play("DEL key")
            values[b"key"].expires_ms = 1
        return write(store, db, values, *more)

    monkeypatch.setattr(copier, "write", write_late)
    assert copy(old.url, new.url) == 0
    assert "not copied" not in capsys.readouterr().err
    assert new.call("KEYS", "*") == []


@pytest.mark.parametrize(
    "change",
    [
        "PERSIST key",
        f"HSET key brief 2 | HEXPIREAT key {FAR_S} FIELDS 1 brief",
        f"HSET key more 1 | HEXPIREAT key {FAR_S} FIELDS 1 more",
        f"HEXPIREAT key {FAR_S + 1} FIELDS 1 brief",
        beyond(
            "a copy takes the deletion of a field that expires for its expiry", "HDEL key brief"
        ),
    ],
)
def test_a_client_that_changes_only_what_expires_makes_the_key_its_own(old, new, follow, change):
    old.play(f"HSET key a 1 brief 1 | HEXPIREAT key {FAR_S} FIELDS 1 brief | EXPIREAT key {FAR_S}")
    with pytest.raises(KeyboardInterrupt):
        follow(old.url, new.url, interrupt)
    new.play(change)
    before = snapshot(new)
    assert copy(old.url, new.url) == 5
    assert snapshot(new) == before


def test_a_hash_stays_ours_when_one_of_its_fields_has_gone(old, new, follow):
    old.play(f"HSET key a 1 b 1 c 1 | HEXPIREAT key {FAR_S} FIELDS 2 b c")
    with pytest.raises(KeyboardInterrupt):
        follow(old.url, new.url, interrupt)
    new.play("HPEXPIREAT key 1 FIELDS 1 b")
    old.play("HPEXPIREAT key 1 FIELDS 1 b | HSET key a 2")
    assert copy(old.url, new.url) == 0
    assert snapshot(new) == snapshot(old)


INDEX = """#!lua name=index
redis.register_contract{name='index', keys='*', callback=function(key, old, new)
  if new == true then redis.call('APPEND', 'index', key) end
end}"""


def test_contracts_and_readers_of_changes_see_a_small_collection_only_under_its_name(old, new):
    old.play("HSET key a 1")
    sure(lambda: new.call("FUNCTION", "LOAD", "REPLACE", INDEX))
    stream = "__keyspace@0__:*"
    ((_, ((start, _),)),) = sure(lambda: new.call("XREAD", "STREAMS", stream, "+"))
    assert copy(old.url, new.url) == 0
    assert new.call("GET", "index") == b"key"
    ((_, changes),) = new.call("XREAD", "STREAMS", stream, start)
    # The copy's first write, which tests the target, has a name that ends with a colon.
    assert {fields[1] for _, fields in changes if fields[1][-1:] != b":"} == {b"key", b"index"}


def test_keys_come_back_after_a_flush_without_effects_only_if_the_contracts_are_deleted(
    new, tmp_path, capsys
):
    """docs/how-to/back-up-and-restore.md has this recipe."""
    earlier = f"file:{tmp_path / 'then'}?idle_s=1"
    with quoit.connect(earlier) as restored:
        restored.mset({"stock:tea": 1, "counter": 7})
        restored.function_load(CONTRACT)
        sure(lambda: new.call("FUNCTION", "LOAD", "REPLACE", CONTRACT))
        assert copy(earlier, new.url) == 0
        assert new.call("GET", "writes") == b"1"
        said = capsys.readouterr().err
        assert said.index("warning: the target has contracts (libraries: rules)") < said.index(
            "copied:"
        )
        copy(earlier, new.url, "--check")

        new.play("FLUSHALL | SET counter 1 | FUNCTION DELETE rules")
        assert copy(earlier, new.url) == 5
    assert "contracts" not in capsys.readouterr().err
    assert new.call("MGET", "stock:tea", "writes") == [b"1", None]
    with pytest.raises(redis.ResponseError, match="out of stock"):
        new.client().set("stock:tea", -1)


def limited(side, rights):
    side.call("ACL", "SETUSER", "limited", "reset", "on", ">sesame", "+@all", *rights.split())
    return side.url.replace("//", "//limited:sesame@")


@pytest.mark.parametrize(
    "rights", ["~key %W~quoit:copy:*", "~* -renamenx -eval", "~* -eval -watch"]
)
def test_small_collections_need_no_further_rights(old, new, rights):
    new.play("HSET key a 1")
    assert copy(new.url, limited(old, rights)) == 0
    assert snapshot(old) == snapshot(new)


def test_a_collection_that_cannot_be_completed_leaves_nothing(old, new):
    new.play(f"HSET key a 1 | EXPIREAT key {FAR_S}")
    assert copy(new.url, limited(old, "~* -pexpireat")) == 7
    assert old.call("KEYS", "*") == []


def test_an_entry_with_more_fields_than_a_script_can_pass_is_copied(old, new):
    new.call("XADD", "key", "1-1", *range(10_000))
    assert copy(new.url, old.url) == 0
    assert snapshot(old) == snapshot(new)


@pytest.mark.parametrize("change", [*VALUES, "deleted"])
@pytest.mark.parametrize("into_redis", [False, True])
@pytest.mark.parametrize("is_watched", [False, True])
def test_a_key_of_the_copy_that_a_client_changes_at_the_last_moment_is_left_alone(
    old, new, follow, small_pieces, monkeypatch, change, into_redis, is_watched
):
    source, target = (new, old) if into_redis else (old, new)
    source.play("MSET key 1 other 1")
    with pytest.raises(KeyboardInterrupt):
        follow(source.url, target.url, interrupt)
    source.play(f"SET other 2 | DEL key | {VALUES.get(change, 'PING')}")
    module, name = (guarding, "_unchanged") if is_watched else (copier, "write")
    function = getattr(module, name)
    steps = [lambda: target.play("SET key acknowledged")]

    def disturbed(store, db, keys, *more):
        found = function(store, db, keys, *more) if is_watched else None
        if b"key" in keys and steps:
            steps.pop()()
        return found if is_watched else function(store, db, keys, *more)

    monkeypatch.setattr(module, name, disturbed)
    assert copy(source.url, target.url) == (0 if change == "deleted" else 5)
    assert target.all([("MGET", "key", "other"), ("DBSIZE",)]) == [[b"acknowledged", b"2"], 2]


def test_a_connection_that_breaks_takes_no_watch_away(old, new, follow, monkeypatch):
    new.play("SET key 1")
    with pytest.raises(KeyboardInterrupt):
        follow(new.url, old.url, interrupt)
    new.play("SET key 2")
    unchanged = guarding._unchanged

    def disturbed(*arguments):
        found = unchanged(*arguments)
        old.play("CLIENT KILL TYPE normal | SET key acknowledged")
        return found

    monkeypatch.setattr(guarding, "_unchanged", disturbed)
    assert copy(new.url, old.url) == 5
    assert old.call("GET", "key") == b"acknowledged"


def test_a_contract_that_refuses_one_key_does_not_hold_up_the_others(old, new, follow):
    old.play("MSET stock:tea 1 stock:milk 1")
    with pytest.raises(KeyboardInterrupt):
        follow(old.url, new.url, interrupt)
    sure(lambda: new.call("FUNCTION", "LOAD", "REPLACE", CONTRACT))
    old.play("MSET stock:tea -1 stock:milk 2")
    assert copy(old.url, new.url) == 1
    assert new.call("MGET", "stock:tea", "stock:milk", "writes") == [b"1", b"2", b"1"]


def test_a_full_redis_gets_no_more_collections(new, unusual):
    new.play("HSET key a 1")
    call = Store.call

    def fill_after_the_test_of_the_target(store, db, *words):
        reply = call(store, db, *words)
        if words[0] == "UNLINK":
            unusual.play("CONFIG SET maxmemory 1")
        return reply

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Store, "call", fill_after_the_test_of_the_target)
        assert copy(new.url, unusual.url) != 0
    assert unusual.call("DBSIZE") == 0


def test_a_target_that_loses_its_data_during_the_last_pass_is_compared_again(
    old, then, follow, monkeypatch, tmp_path
):
    old.play("SET early 1 | SELECT 1 | SET late 1")
    keys = copier.Copier.keys

    def keys_and_a_loss(self, db, *more):
        if self.verifies and db == 1 and not (tmp_path / "away").exists():
            # A new connection would reach a new server while the old one still answers the copy.
            assert then.call("DBSIZE") == 1
            (tmp_path / "then").rename(tmp_path / "away")
            until(lambda: sure(lambda: then.call("DBSIZE"), (redis.RedisError,)) == 0, "it is new")
        keys(self, db, *more)

    monkeypatch.setattr(copier.Copier, "keys", keys_and_a_loss)
    tally, _ = follow(old.url, then.url, lambda: None)
    assert tally.examples == ["'early' in database 0: the target lacks it"]


@pytest.mark.parametrize(("options", "code"), [(["--check"], 1), ([], 5)])
def test_a_source_that_restarts_during_the_comparison_is_compared_again(
    old, new, monkeypatch, options, code
):
    old.play("SET key 1")
    new.play("SET key 2")
    everything, info = copier.Copier.everything, Store.info

    def info_after_a_restart(self, *sections):
        return info(self, *sections) | ({"run_id": "another"} if self.role == "source" else {})

    def skip_the_key_once(self, tally):
        if self.writes or Store.info is not info:
            return everything(self, tally)
        # A new process orders its keys differently, so an old cursor of SCAN skips some by chance.
        monkeypatch.setattr(Store, "info", info_after_a_restart)
        return iter(())

    monkeypatch.setattr(copier.Copier, "everything", skip_the_key_once)
    assert copy(old.url, new.url, *options) == code


def test_a_source_that_restarts_empty_does_not_clear_the_differences_of_a_check(
    old, new, monkeypatch
):
    old.play("SET key 1")
    everything, info = copier.Copier.everything, Store.info

    def info_after_a_restart(self, *sections):
        return info(self, *sections) | ({"run_id": "another"} if self.role == "source" else {})

    def restart_at_the_end(self, tally):
        yield from everything(self, tally)
        old.play("FLUSHALL")
        monkeypatch.setattr(Store, "info", info_after_a_restart)

    monkeypatch.setattr(copier.Copier, "everything", restart_at_the_end)
    assert copy(old.url, new.url, "--check") == 1


def test_deletions_are_not_reported_as_writes(old, new, capsys):
    old.play("MSET a 1 b 2")
    new.play("MSET a 0 x 1 y 1 z 1")
    assert copy(old.url, new.url, "--replace", "--delete") == 0
    assert "copied: 2 written, of 2 in the source; 3 deleted\n" in capsys.readouterr().err


def test_a_conflict_is_listed_once(old, new, capsys):
    old.play("SET both 1")
    new.play("SET both 2")
    assert copy(old.url, new.url) == 5
    assert "".join(capsys.readouterr()).count("'both'") == 1


@pytest.mark.parametrize("variable", ["QUOIT_PASSWORD", "QUOIT_PASSWORD_FILE"])
def test_a_refused_copy_says_that_it_ignores_the_usual_password(
    unusual, new, tmp_path, monkeypatch, capsys, variable
):
    unusual.call("CONFIG", "SET", "requirepass", "sesame")
    (file := tmp_path / "word").write_text("sesame")
    monkeypatch.setenv(variable, str(file) if variable.endswith("FILE") else "sesame")
    assert copy(unusual.url, new.url) == 7
    said = capsys.readouterr().err
    assert "QUOIT_SOURCE_PASSWORD" in said and f"ignores {variable}," in said


def test_a_user_who_may_not_list_the_contracts_can_copy_keys(old, new):
    old.play("SET key 1")
    assert copy(old.url, limited(new, "~* -function"), "--keys", "*") == 0


def test_a_key_that_a_client_deletes_in_the_target_is_copied_again(old, new, follow):
    """move-from-redis.md states this limit. A key that the target has evicted or lost looks the same."""
    old.play("RPUSH jobs a")
    tally, _ = follow(old.url, new.url, lambda: new.play("LPOP jobs"))
    assert (tally.different, tally.conflicts, new.call("LPOP", "jobs")) == (0, 0, b"a")
    assert copy(old.url, new.url) == 0
    assert new.call("LPOP", "jobs") == b"a"


def test_a_copy_that_ends_with_conflicts_forgets_which_keys_it_has_written(old, new):
    """move-from-redis.md states this limit."""
    old.play("MSET both 1 session 1")
    new.play("SET both 2")
    assert copy(old.url, new.url) == 5
    old.play("DEL session")
    assert copy(old.url, new.url, "--replace") == 0
    assert new.call("EXISTS", "session")


def test_an_empty_source_does_not_delete_the_libraries_of_the_target(old, new, capsys):
    new.call("FUNCTION", "LOAD", LIBRARY % 1)
    assert copy(old.url, new.url, "--delete") == 2
    new.play("SET a 1")
    assert copy(f"{old.url}/3", new.url, "--delete") == 2
    assert "swapped" in capsys.readouterr().err
    assert copy(f"{old.url}/3", new.url, "--delete", "--keys", "*") == 0
    assert new.call("FCALL", "price", 0) == 1


@pytest.mark.parametrize("database", ["", "/0"])
@pytest.mark.parametrize("key", [f"quoit:copy:{'0' * 32}:{{1}} left", "expired 1 PX 1"])
def test_a_source_with_only_a_temporary_or_an_expired_key_is_empty(unusual, new, key, database):
    """An interrupted copy can leave such a source, if the next command swaps the two sides."""
    unusual.play(f"DEBUG SET-ACTIVE-EXPIRE 0 | SET {key} | DEBUG SLEEP 0.01")
    new.play("SET a 1")
    assert copy(unusual.url + database, new.url, "--delete") == 2
    assert new.call("GET", "a") == b"1"


def test_a_copy_of_one_database_deletes_libraries_unless_it_has_a_pattern(old, new):
    """move-from-redis.md warns of this."""
    old.play("SELECT 3 | SET a 1")
    new.call("FUNCTION", "LOAD", LIBRARY % 1)
    assert copy(f"{old.url}/3", new.url, "--delete", "--keys", "*") == 0
    assert new.call("FCALL", "price", 0) == 1
    assert copy(f"{old.url}/3", new.url, "--delete") == 0
    assert new.call("FUNCTION", "LIST") == []


def test_a_key_that_was_found_equal_is_followed_although_its_expiry_time_is_inexact(
    old, new, follow, monkeypatch
):
    """Redis 6 tells only a time to live, so an earlier copy may have computed another millisecond."""
    greet = Store.greet

    def greet_redis_6(store):
        greet(store)
        store.has_expire_times = store.is_quoit

    monkeypatch.setattr(Store, "greet", greet_redis_6)
    monkeypatch.setattr(copier, "_SLACK_MS", 60_000)  # A busy machine may delay TIME.
    for key, earlier_ms in (("ended", 5), ("changed", 5), ("foreign", 600_000)):
        old.play(f"SET {key} 1 EXAT {FAR_S}")
        new.play(f"SET {key} 1 PXAT {FAR_S * 1000 - earlier_ms}")
    new.play(f"SET own 1 EXAT {FAR_S}")
    follow(old.url, new.url, lambda: old.play("DEL ended foreign | SET changed 2"))
    assert new.call("MGET", "ended", "changed", "foreign", "own") == [None, b"2", b"1", b"1"]


@pytest.mark.parametrize("ending", ["/db3", "/3x", "/3&wait=5"])
def test_a_mistyped_database_does_not_stand_for_all_of_them(old, new, ending):
    old.play("SELECT 3 | SET a 1")
    new.play("SET own 1")
    assert copy(old.url + ending, new.url, "--delete") == 2
    assert copy(new.url, old.url + ending, "--delete") == 2
    assert copy(f"{old.url}/3/", new.url, "--delete") == 0
    assert copy(f"{old.url}/", new.url) == 0
    assert new.call("GET", "own") == new.client(3).get("a") == b"1"


def test_a_pattern_that_matches_nothing_in_the_source_still_deletes(old, new):
    """move-from-redis.md warns of this."""
    old.play("SET other 1")
    new.play("SET user:1 ada | SET own 1")
    assert copy(old.url, new.url, "--delete", "--keys", "user:*") == 0
    assert new.call("KEYS", "*") == [b"own"]


def test_counting_a_hyperloglog_makes_no_difference(old, new):
    old.play("PFADD seen a b")
    assert copy(old.url, new.url) == 0
    old.play("PFCOUNT seen")
    assert old.call("GET", "seen") != new.call("GET", "seen")
    assert copy(old.url, new.url, "--check") == copy(old.url, new.url) == 0
    old.play("PFADD seen c | PFCOUNT seen")
    assert copy(old.url, new.url, "--check") == 1


def test_counting_a_hyperloglog_in_a_target_of_redis_is_a_write(old, new, follow):
    """move-from-redis.md states this limit."""
    new.play("PFADD seen a b")

    def count_and_add():
        old.play("PFCOUNT seen")
        new.play("PFADD seen c")

    tally, _ = follow(new.url, old.url, count_and_add)
    assert tally.conflicts == 1


def test_a_number_after_a_directory_is_not_silently_taken_for_a_new_store(old, tmp_path, capsys):
    old.play("SELECT 2 | SET a 1")
    for is_new in (True, False):
        assert copy(f"{old.url}/2", f"file:{tmp_path}/2?idle_s=1") == 0
        assert ("?db=2" in capsys.readouterr().err) == is_new


def test_a_hash_is_copied_although_a_field_expires_during_every_read(old, new, monkeypatch):
    names = [b"%d" % number for number in range(99)]
    old.call("HSET", "sessions", "lasting", 1)
    old.all(("HSETEX", "sessions", "EXAT", FAR_S, "FIELDS", 1, name, 1) for name in names)
    run = Store.run

    def expire_first(store, db, commands):
        is_asked = store.role == "source" and commands and commands[0][0] == "HPEXPIRETIME"
        if is_asked and not new.call("EXISTS", "sessions"):
            old.call("HPEXPIREAT", "sessions", 1, "FIELDS", 1, names.pop())
        return run(store, db, commands)

    monkeypatch.setattr(Store, "run", expire_first)
    assert copy(old.url, new.url, "--until-idle", "0") == 0
    assert snapshot(new) == snapshot(old)


def test_a_hash_whose_fields_keep_expiring_in_the_target_needs_replace(
    old, new, follow, monkeypatch
):
    """move-from-redis.md states this limit."""
    names = [b"%d" % number for number in range(99)]
    new.all(("HSETEX", "sessions", "EXAT", FAR_S, "FIELDS", 1, name, 1) for name in names)
    unchanged = guarding._unchanged

    def expire_first(*args):
        old.call("HPEXPIREAT", "sessions", 1, "FIELDS", 1, names.pop())
        return unchanged(*args)

    monkeypatch.setattr(guarding, "_unchanged", expire_first)
    tally, _ = follow(new.url, old.url, lambda: new.call("HSET", "sessions", "late", 1))
    assert tally.examples == ["'sessions' in database 0: it changes too often in the target"]
    assert copy(new.url, old.url, "--replace") == 0


def test_a_database_that_a_store_lacks_is_refused_without_advice_to_repeat(old, new, capsys):
    for source, target in ((f"{old.url}/16", new.url), (f"{old.url}/0", f"{new.url}&db=16")):
        assert copy(source, target) == 2
        text = capsys.readouterr().err
        assert "has no database 16" in text and "continues" not in text


@pytest.mark.parametrize(("option", "code"), [("--replace", 5), ("--delete", 0)])
def test_an_interrupted_run_does_not_pass_its_option_on_to_the_next(
    old, new, monkeypatch, option, code
):
    old.play("SET key old" if option == "--replace" else "SET other old")
    new.play("SET key precious")
    write = copier.write

    def interrupted(store, db, values, *more):
        return interrupt() if b"key" in values else write(store, db, values, *more)

    with monkeypatch.context() as patch:
        patch.setattr(copier, "write", interrupted)
        assert copy(old.url, new.url, option) == 130
    assert (copy(old.url, new.url), new.call("GET", "key")) == (code, b"precious")
    assert copy(old.url, new.url, option) == 0
    assert snapshot(new) == snapshot(old)


def test_a_key_that_replace_could_not_write_stays_somebody_elses(old, new):
    new.play("SET key old")
    old.play("SET key precious")
    assert copy(new.url, limited(old, "%R~* ~quoit:copy:*"), "--replace") == 7
    assert (copy(new.url, old.url), old.call("GET", "key")) == (5, b"precious")


@pytest.mark.parametrize("into_redis", [False, True])
def test_a_string_whose_first_pieces_were_evicted_does_not_replace_the_key(
    old, new, small_pieces, monkeypatch, into_redis
):
    source, target = (new, old) if into_redis else (old, new)
    source.call("SET", "key", "x" * 70_000)
    target.play("SET key before")
    run, evicted = Store.run, []

    def run_and_evict(store, db, commands):
        replies = run(store, db, commands)
        if commands and commands[-1][0] == "PEXPIRE" and not evicted:
            evicted.append(target.call("DEL", commands[-1][1]))
        return replies

    monkeypatch.setattr(Store, "run", run_and_evict)
    assert copy(source.url, target.url, "--replace") == 1
    assert (evicted, target.call("GET", "key")[:10]) == ([1], b"before")
    assert copy(source.url, target.url, "--replace") == 0
    assert snapshot(target) == snapshot(source)


@pytest.mark.parametrize("options", [(), ("--replace",)])
def test_a_hash_whose_field_expires_too_late_for_the_target_is_not_written_in_part(
    old, new, unusual, options
):
    old.play("HSET key a 1 b 2 | HEXPIREAT key 253402300799 FIELDS 1 a")
    assert copy(old.url, new.url, *options) == 1
    assert new.call("KEYS", "*") == []
    assert copy(old.url, unusual.url, *options) == 0
    assert snapshot(unusual) == snapshot(old)


def test_a_large_string_needs_no_right_to_append(old, new, small_pieces):
    new.call("SET", "key", Random(1).randbytes(70_000))
    assert copy(new.url, limited(old, "~* -append")) == 0
    assert snapshot(old) == snapshot(new)


def delay_first_piece(monkeypatch, target, until):
    """Let the copy give up its first piece, which then arrives just before the command `until`."""
    run, delayed, arrived = Store.run, [], []

    def run_late(store, db, commands):
        names = [command[0] for command in commands]
        if "PEXPIRE" in names and not delayed:
            delayed.extend(commands)
            raise Unreachable("no answer")
        if until in names and "PEXPIRE" not in names and not arrived:
            arrived.extend(target.all(delayed))
        return run(store, db, commands)

    monkeypatch.setattr(Store, "run", run_late)
    return arrived


@pytest.mark.parametrize("until", ["STRLEN", "RENAMENX"])
def test_a_piece_of_a_string_that_arrives_after_its_repetition_does_no_harm(
    old, new, small_pieces, monkeypatch, until
):
    new.call("SET", "key", Random(1).randbytes(70_000))
    arrived = delay_first_piece(monkeypatch, old, until)
    assert copy(new.url, old.url) == 0
    assert arrived and snapshot(old) == snapshot(new)


def test_a_piece_of_a_list_that_arrives_just_before_the_renaming_is_doubled(
    old, new, small_pieces, monkeypatch
):
    """move-from-redis.md states this limit."""
    new.call("RPUSH", "key", *range(500))
    delay_first_piece(monkeypatch, old, "RENAMENX")
    assert copy(new.url, old.url) == 5
    assert old.call("LLEN", "key") > 500
    assert copy(new.url, old.url, "--replace") == 0
    assert snapshot(old) == snapshot(new)


def test_the_advice_for_a_database_that_the_other_side_lacks_works(unusual, old, new, capsys):
    unusual.play("SELECT 20 | SET key far")
    far = f"{unusual.url}/20"
    for source, target in ((unusual.url, new.url), (unusual.url, old.url), (far, new.url)):
        assert copy(source, target) == 2
        text = capsys.readouterr().err
        assert "another number in the target's address" in text and "continues" not in text
    assert copy(new.url, far) == 2
    assert "another number in the source's address" in capsys.readouterr().err
    assert copy(far, f"{new.url}&db=0") == 0
    assert new.call("GET", "key") == b"far"
    assert copy(unusual.url, old.url, "--keys", "other:*") == 0


@pytest.mark.parametrize("pattern", ["*", "key"])
def test_a_pattern_that_matches_in_such_a_database_gets_that_advice(unusual, old, capsys, pattern):
    unusual.all([("SET", key, "far") for key in ("key", *range(3000))], 20)
    assert copy(unusual.url, old.url, "--keys", pattern) == 2
    assert "another number in the target's address" in capsys.readouterr().err


def test_a_redis_needs_no_database_for_keys_that_are_not_copied(unusual, old):
    unusual.play("DEBUG SET-ACTIVE-EXPIRE 0 | SET key near | SELECT 20 | SET gone far PX 1")
    unusual.all([("DEBUG", "SLEEP", 0.01), ("SET", scratch_prefix("0" * 32), "")], 21)
    assert copy(unusual.url, old.url) == 0
    assert old.call("GET", "key") == b"near"
