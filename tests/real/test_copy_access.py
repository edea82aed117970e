"""`quoit copy` with addresses, users and pauses that keep it from a store."""

import contextlib
import errno
import os
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from tests.real.test_command import Serving
from tests.real.test_copy import Side, copy, new, old, servers, state  # noqa: F401  (fixtures)

# ruff: noqa: F811  (Tests name the fixtures that are imported.)

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with (
        Serving(tmp_path_factory.mktemp("node")) as serving,
        contextlib.closing(Side(f"redis://127.0.0.1:{serving.resp}")) as side,
    ):
        side.play("MSET user:1 a user:2 b")
        yield side


def address_with(node, rules):
    node.call("ACL", "SETUSER", "shop", "reset", "on", ">sesame", "+@all", *rules.split())
    return node.url.replace("//", "//shop:sesame@")


@pytest.mark.parametrize("pattern", ["user:?", "user:[12]", "user:[1-9]*", r"user\:*", "user:[^x"])
def test_no_kind_of_pattern_lets_a_copy_miss_hidden_keys(node, old, pattern):
    assert copy(address_with(node, "~user:1*"), old.url, "--keys", pattern) == 7
    assert copy(address_with(node, f"~{pattern}"), old.url, "--keys", pattern) == 0
    assert old.call("DBSIZE") == 2


def test_rules_that_exclude_only_some_names_hide_them_from_a_copy(node, old):
    """A documented limit."""
    assert copy(address_with(node, "~[^u]*"), old.url) == 0
    assert old.call("DBSIZE") == 0


def test_a_pause_of_writes_holds_a_copy_from_quoit_unless_it_has_a_pattern(node, old):
    """A documented limit."""
    with ThreadPoolExecutor() as threads:
        node.play("CLIENT PAUSE 3600000 WRITE")
        try:
            # Every copy without a pattern sends this.
            libraries = threads.submit(node.call, "FUNCTION", "LIST", "WITHCODE")
            assert copy(node.url, old.url, "--keys", "*") == 0
            assert not wait([libraries], 0.1).done
        finally:
            node.play("CLIENT UNPAUSE")


@pytest.mark.parametrize(
    "option",
    [
        "ssl_ca_certs=ca.pem",
        "sesame=1",
        "wait=sesame",
        "retry=sesame",
        "credential_provider=sesame",
    ],
)
def test_a_wrong_option_in_an_address_is_refused_without_quoting_it(old, new, option, capsys):
    for words in ((f"{old.url}?{option}", new.url), (new.url, f"{old.url}?{option}")):
        assert copy(*words) == 2
        said = capsys.readouterr().err
        assert "option" in said and "sesame" not in said


def test_a_pattern_beyond_the_rights_is_refused_even_if_no_key_is_hidden(node, old):
    """A documented limit."""
    address = address_with(node, "~user:[0-9]")
    assert copy(address, old.url, "--keys", "user:?") == 7
    assert copy(address, old.url, "--keys", "user:[0-9]") == 0


@pytest.mark.parametrize("rule", ["~user:[0-9a-f]*", "~user:*[0-9a-f]", "~user:[a-z]*"])
def test_a_rule_for_some_characters_does_not_pass_for_a_star(old, node, rule):
    assert copy(address_with(node, rule), old.url, "--keys", "user:*") == 7


def test_a_directory_of_another_user_is_reported(old, tmp_path, monkeypatch, capsys):
    foreign, stat = tmp_path / "foreign", os.stat

    def refuse(path, **options):  # Permissions would not stop root.
        if str(path).startswith(f"{foreign}/"):
            raise PermissionError(errno.EACCES, "Permission denied")
        return stat(path, **options)

    monkeypatch.setattr(os, "stat", refuse)
    assert copy(f"file:{foreign}", old.url) == 4
    assert "you may not read the files" in capsys.readouterr().err


@pytest.mark.parametrize("is_quoit", [False, True])
def test_following_names_the_rules_that_the_user_lacks(node, old, new, is_quoit, capsys):
    source, rules = (node, "~*") if is_quoit else (old, "~* -psync")
    assert copy(address_with(source, rules), new.url, "--until-idle", "0") == 1
    needed = "+psubscribe +ping &__keyspace@*__:*"
    said = capsys.readouterr().err
    assert f"quoit: {source.url}: NOPERM" in said and needed in said
    assert copy(address_with(source, f"{rules} {needed}"), new.url, "--until-idle", "0") == 0
