"""Master keys, and directories that cannot be encrypted. tests/real/test_at_rest.py has those that can."""

import errno
import fcntl
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from quoit.base.errors import BadRequest
from quoit.cli.config import ServeConfig
from quoit.cli.key import at_rest_text, main, unsealed
from quoit.cli.worker_settings import check_directory
from quoit.client import directory_server
from quoit.runtime import sealed_directory
from quoit.runtime.process import start_again
from quoit.runtime.sealed_directory import master_key, rotate, unseal, why_no_node, wrapping_key

KEY = "k" * 32


def test_all_sources_give_the_same_key(tmp_path):
    (tmp_path / "key").write_text(KEY + "\n")
    assert master_key() is None
    assert master_key(KEY) == master_key(file=str(tmp_path / "key")) == KEY.encode()
    assert master_key(command=f"echo {KEY}") == KEY.encode()


@pytest.mark.parametrize(
    ("sources", "message"),
    [
        ({"key": "kkkk"}, "at least 32"),
        ({"command": "true"}, "at least 32"),
        ({"key": KEY, "command": "true"}, "only one"),
        ({"command": f"echo {KEY}; echo {KEY} >&2; exit 3"}, "exit code 3"),
    ],
)
def test_a_bad_key_is_refused_without_being_shown(sources, message, capfd):
    with pytest.raises(BadRequest, match=message) as refused:
        master_key(**sources)
    assert "kkkk" not in str(refused.value) + str(capfd.readouterr())


def test_a_pipe_that_is_read_again_does_not_lead_to_the_advice_to_make_a_new_key():
    reading, writing = os.pipe()
    os.write(writing, KEY.encode())
    os.close(writing)
    try:
        assert master_key(file=f"/dev/fd/{reading}") == KEY.encode()
        with pytest.raises(BadRequest, match="empty pipe"):
            master_key(file=f"/dev/fd/{reading}")
    finally:
        os.close(reading)


def test_a_file_system_that_cannot_encrypt_is_refused_and_left_empty(tmp_path, monkeypatch):
    def refuse(*args):
        raise OSError(errno.EOPNOTSUPP, "not supported")

    monkeypatch.setattr(fcntl, "ioctl", refuse)
    with pytest.raises(BadRequest, match="tune2fs"):
        unseal(tmp_path, KEY.encode())
    assert not list(tmp_path.iterdir())


def test_the_lock_of_a_node_without_a_key_is_not_blamed_on_the_disk(tmp_path):
    (tmp_path / "lock").touch()
    with pytest.raises(BadRequest, match="if no such node runs, remove it"):
        unseal(tmp_path, KEY.encode())


def test_a_key_does_not_hide_the_data_that_a_directory_has_already(tmp_path):
    (tmp_path / "node.json").touch()
    with pytest.raises(BadRequest, match="not encrypted"):
        unseal(tmp_path, KEY.encode())
    assert unseal(tmp_path, None) == tmp_path


@pytest.fixture
def sealed(tmp_path, monkeypatch):
    """A directory with a key, on a file system that only pretends to encrypt."""
    monkeypatch.setattr(fcntl, "ioctl", lambda *args: 0)
    unseal(tmp_path, KEY.encode())
    return tmp_path


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_a_rotation_by_root_leaves_the_keys_to_the_nodes_user(sealed):
    for path in sealed.iterdir():
        os.chown(path, 1234, 5678)
    rotate(sealed, KEY.encode(), b"n" * 32)
    assert {(path.stat().st_uid, path.stat().st_gid) for path in sealed.iterdir()} == {(1234, 5678)}
    assert unseal(sealed, b"n" * 32) == sealed / "sealed"


@pytest.mark.parametrize("file", ["key.json", "key.json.copy"])
@pytest.mark.parametrize("part", ["name", "wrap"])
def test_a_start_with_one_key_does_not_spread_damage_to_the_wrap_of_another(sealed, file, part):
    new = b"n" * 32
    rotate(sealed, KEY.encode(), new, keep_old=True)
    whole, (name, _) = (sealed / file).read_text(), wrapping_key(new)
    word = name if part == "name" else json.loads(whole)["wraps"][name]
    (sealed / file).write_text(whole.replace(word, "0" * len(word)))
    for key in (KEY.encode(), new):
        assert unseal(sealed, key) == sealed / "sealed"
    assert [path.read_text() for path in sealed.glob("key.json*")] == [whole, whole]


def test_a_start_with_the_new_key_completes_an_interrupted_rotation(sealed):
    new, copy = b"n" * 32, sealed / "key.json.copy"
    rotate(sealed, KEY.encode(), new, keep_old=True)
    both = copy.read_bytes()
    rotate(sealed, new, new)
    copy.write_bytes(both)
    unseal(sealed, new)
    with pytest.raises(BadRequest, match="does not open"):
        unseal(sealed, KEY.encode())


def test_keys_that_may_not_be_read_are_not_reported_as_lost(sealed, monkeypatch):
    def refuse(path):
        raise PermissionError(errno.EACCES, "Permission denied", str(path))

    monkeypatch.setattr(Path, "read_bytes", refuse)
    with pytest.raises(BadRequest, match="Permission denied") as refused:
        unseal(sealed, KEY.encode())
    assert "replace the node" not in str(refused.value)


def test_workers_that_know_nothing_of_keys_do_not_begin_an_empty_store(sealed):
    # Older releases make only this check before they start the workers.
    with pytest.raises(BadRequest):
        check_directory(ServeConfig(data_dir=str(sealed), workers=2))


@pytest.mark.slow
def test_stores_without_a_key_do_not_import_cryptography():
    code = "import sys, quoit.client.directory_server, quoit.client.memory; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    # redis-py imports the empty top of the package, to see whether it is installed.
    assert not [name for name in modules if name.startswith("cryptography.hazmat")]


def test_the_report_names_the_nodes_of_each_kind():
    nodes = {name: {"encryption": "fscrypt"} for name in ("n1", "n2")} | {"n3": {"encryption": ""}}
    text = "data at rest: n1 and n2 encrypted (fscrypt), n3 not, n4 unknown"
    assert at_rest_text(nodes, ["n4"]) == text


@pytest.mark.parametrize("file", ["node.json", "workers.json"])
@pytest.mark.parametrize("code", [errno.ENOTEMPTY, errno.EOPNOTSUPP])
@pytest.mark.parametrize("key", [KEY.encode(), None])
def test_a_plain_copy_says_how_to_start_it(sealed, monkeypatch, file, code, key):
    def refuse(fd, request, argument):
        if code == errno.ENOTEMPTY and request == sealed_directory._GET_POLICY:
            raise OSError(errno.ENODATA, os.strerror(errno.ENODATA))
        raise OSError(code, os.strerror(code))

    inner = sealed / "sealed"
    (inner / file).touch()
    monkeypatch.setattr(fcntl, "ioctl", refuse)
    with pytest.raises(BadRequest, match="not encrypted") as refused:
        unseal(sealed, key)
    assert f"--data-dir {inner}" in str(refused.value)
    assert unseal(inner, None) == inner


def refusal_of(*words):
    command = [sys.executable, "-m", "quoit", *map(str, words)]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert ended.returncode
    return ended.stderr


@pytest.mark.slow
@pytest.mark.parametrize("words", [("repair",), ("user", "ls", "--data-dir")])
@pytest.mark.parametrize("inner", ["", "sealed"])
def test_commands_say_that_a_directory_needs_its_key_after_a_reboot(sealed, words, inner):
    (sealed / "sealed" / "scrambled-name").touch()
    assert "start its node once with the key" in refusal_of(*words, sealed / inner)


@pytest.mark.slow
def test_a_repair_names_the_place_of_the_encrypted_files(sealed):
    (sealed / "sealed" / "node.json").touch()
    assert f"are in {sealed / 'sealed'}" in refusal_of("repair", sealed)


@pytest.mark.parametrize("inner", ["", "sealed"])
def test_another_account_is_not_told_to_start_the_node(sealed, monkeypatch, inner):
    def stat(path, real=os.stat, **options):
        if Path(path).parent == sealed / "sealed":
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))
        return real(path, **options)

    (sealed / "sealed" / "node.json").touch()
    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", stat)
        message = why_no_node(sealed / inner)
    assert "as the node's user" in message


def test_another_account_is_not_told_that_a_private_directory_has_no_node(tmp_path, monkeypatch):
    def refuse(*args, **options):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))

    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", refuse)
        message = why_no_node(tmp_path)
    assert "as the node's user" in message


@pytest.fixture
def plain_copy(sealed, monkeypatch):
    monkeypatch.setattr(sealed_directory, "_policy_error", lambda directory: errno.ENODATA)
    (sealed / "sealed" / "node.json").touch()
    return sealed


def test_a_rotation_does_not_claim_that_its_key_protects_a_plain_copy(plain_copy, capsys):
    keys = ["--key-command", f"echo {KEY}", "--new-key-command", f"echo new{KEY}"]
    assert main(["rotate", "--data-dir", str(plain_copy), *keys]) == 0
    said = capsys.readouterr().out
    assert "not encrypted" in said and "only the new key" not in said


def test_a_file_client_is_not_told_that_a_plain_copy_is_encrypted(plain_copy):
    with pytest.raises(BadRequest, match=r"not encrypted.*/sealed"):
        directory_server._lock(plain_copy)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_a_rotation_by_root_writes_only_to_files_that_it_has_created(sealed, monkeypatch):
    other, partial = sealed / "other", sealed / "key.json.new"
    other.write_text("unrelated")
    os.chown(sealed / "sealed", 1234, 5678)

    def relinked(*args):
        if partial.exists():
            partial.unlink()
            partial.symlink_to(other)

    monkeypatch.setattr(os, "fchown", relinked)
    rotate(sealed, KEY.encode(), b"n" * 32)
    assert other.read_text() == "unrelated"


@pytest.mark.parametrize("code", [errno.EACCES, errno.EPERM, errno.EIO])
@pytest.mark.parametrize("key", [KEY.encode(), None])
def test_a_directory_that_cannot_be_examined_is_not_called_a_plain_copy(
    sealed, monkeypatch, code, key
):
    def refuse(*args):
        raise OSError(code, os.strerror(code))

    (sealed / "sealed" / "node.json").touch()
    monkeypatch.setattr(fcntl, "ioctl", refuse)
    with pytest.raises(BadRequest, match=os.strerror(code) if key else "give its key"):
        unseal(sealed, key)


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    ["kv get a --url file:{}", "backup create backups --url file:{}", "copy file:{} file:target"],
)
def test_commands_do_not_take_an_encrypted_store_for_missing(sealed, tmp_path_factory, command):
    (sealed / "sealed" / "log").mkdir()
    (sealed / "sealed" / "node.json").touch()
    keys = (sealed / "key.json").read_bytes()
    ended = subprocess.run(
        [sys.executable, "-m", "quoit", *(word.format(sealed) for word in command.split())],
        cwd=tmp_path_factory.mktemp("work"),
        capture_output=True,
        text=True,
    )
    assert ended.returncode
    assert "there is no store" not in ended.stderr
    assert "use that path" in ended.stderr
    assert not (sealed / "log").exists()
    assert (sealed / "key.json").read_bytes() == keys
    assert sorted(os.listdir(sealed / "sealed")) == ["log", "node.json"]


def test_the_encrypted_files_are_not_called_plain_if_a_key_is_given_for_them(sealed):
    """Other commands need the inner path, so people give it to these, too."""
    inner, key = sealed / "sealed", KEY.encode()
    (inner / "node.json").touch()
    with pytest.raises(BadRequest, match=f"--data-dir {sealed}$"):
        unseal(inner, key)
    with pytest.raises(BadRequest, match=f"--data-dir {sealed}$"):
        rotate(inner, key, b"n" * 32)


def test_the_files_of_a_plain_copy_are_called_plain_if_a_key_is_given_for_them(plain_copy):
    with pytest.raises(BadRequest, match="not encrypted"):
        unseal(plain_copy / "sealed", KEY.encode())


def test_a_rotation_does_not_replace_the_data_key_by_that_of_another_node(sealed, tmp_path_factory):
    other = tmp_path_factory.mktemp("other")
    unseal(other, KEY.encode())
    (sealed / "key.json").write_bytes((other / "key.json").read_bytes())
    own = (sealed / "key.json.copy").read_bytes()
    with pytest.raises(BadRequest, match="different data keys"):
        rotate(sealed, KEY.encode(), b"n" * 32)
    assert (sealed / "key.json.copy").read_bytes() == own


@pytest.mark.parametrize("foreign", ["key.json", "key.json.copy"])
def test_a_rotation_with_the_file_and_key_of_another_node_keeps_the_data_key(
    sealed, monkeypatch, foreign
):
    # The kernel's own tests (xfstests) have this key and its identifier.
    data_key, identifier = bytes(range(1, 65)), bytes.fromhex("69b2f6edeee720cce0577937eb8a6751")

    def answer(fd, request, argument):
        if request == sealed_directory._GET_POLICY:
            argument[8:] = bytes([2, 1, 4, 3, 0, 0, 0, 0]) + identifier

    monkeypatch.setattr(fcntl, "ioctl", answer)
    other, new = b"o" * 32, b"n" * 32
    sealed_directory._write(sealed, sealed_directory.wrapped(data_key, KEY.encode()))
    wraps = sealed_directory.wrapped(bytes(64), other)
    (sealed / foreign).write_text(json.dumps({"version": 1, "wraps": wraps}))
    with pytest.raises(BadRequest, match="another directory"):
        rotate(sealed, other, new)
    rotate(sealed, KEY.encode(), new)
    assert [key for key, _ in sealed_directory._data_keys(sealed, new)] == [data_key] * 2


@pytest.mark.parametrize("foreign", ["key.json", "key.json.copy"])
def test_a_node_starts_if_one_key_file_is_that_of_another_node(sealed, monkeypatch, foreign):
    data_key, identifier = bytes(range(1, 65)), bytes.fromhex("69b2f6edeee720cce0577937eb8a6751")
    added = []

    def answer(fd, request, argument):
        if request == sealed_directory._GET_POLICY:
            argument[8:] = bytes([2, 1, 4, 3, 0, 0, 0, 0]) + identifier
        elif request == sealed_directory._ADD_KEY:
            added.append(bytes(argument[-len(data_key) :]))
        elif added[-1] != data_key:
            raise OSError(errno.EEXIST, os.strerror(errno.EEXIST))

    monkeypatch.setattr(fcntl, "ioctl", answer)
    master = KEY.encode()
    sealed_directory._write(sealed, sealed_directory.wrapped(data_key, master))
    wraps = sealed_directory.wrapped(bytes(64), master)
    (sealed / foreign).write_text(json.dumps({"version": 1, "wraps": wraps}))
    assert unseal(sealed, master) == sealed / "sealed"
    assert added == [data_key]
    assert [key for key, _ in sealed_directory._data_keys(sealed, master)] == [data_key] * 2


def test_a_node_that_starts_again_by_itself_needs_no_key_that_was_rotated_since(
    sealed, monkeypatch
):
    (sealed / "sealed" / "node.json").touch()
    sealed_directory.rotate(sealed, KEY.encode(), b"n" * 32)
    values = {"data_dir": str(sealed), "key": KEY}
    with pytest.raises(BadRequest, match="key"):
        unsealed(values, print)
    monkeypatch.setattr(os, "environ", dict(os.environ))
    monkeypatch.setattr(os, "execv", lambda *args: None)
    start_again()
    assert unsealed(values, print).values == {"data_dir": str(sealed / "sealed")}
    # A process that inherits the variable needs the right key.
    monkeypatch.setattr(os, "getpid", lambda: 0)
    with pytest.raises(BadRequest, match="key"):
        unsealed(values, print)


def test_a_node_that_starts_again_by_itself_refuses_a_plain_copy(sealed, monkeypatch):
    """Somebody may have put the copy into the file of settings, for the next start."""

    def refuse(*args):
        raise OSError(errno.ENODATA, "no policy")

    (sealed / "sealed" / "node.json").touch()
    monkeypatch.setattr(fcntl, "ioctl", refuse)
    monkeypatch.setattr(os, "environ", dict(os.environ))
    monkeypatch.setattr(os, "execv", lambda *args: None)
    start_again()
    with pytest.raises(BadRequest, match="not encrypted, probably because they were copied"):
        unsealed({"data_dir": str(sealed), "key": KEY}, print)


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EIO])
def test_a_failed_rotation_does_not_ask_to_restart_the_node(sealed, monkeypatch, capsys, code):
    def refuse(*args):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "pwrite", refuse)
    keys = ["--key-command", f"echo {KEY}", "--new-key-command", f"echo new{KEY}"]
    assert main(["rotate", "--data-dir", str(sealed), *keys]) == 1
    said = capsys.readouterr().err
    assert "writing key.json.new" in said and "the node" not in said
