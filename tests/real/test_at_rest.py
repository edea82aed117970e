"""A real node in an encrypted directory on a small ext4 image. This needs root, and a kernel with fscrypt."""

import os
import secrets
import shutil
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

import quoit
from quoit.cli.ports import choose

pytestmark = pytest.mark.long

QUOIT = [sys.executable, "-m", "quoit"]


class Image:
    def __init__(self, directory):
        self.file, self.place = directory / "image", directory / "mounted"
        self.place.mkdir()
        with open(self.file, "wb") as file:
            file.truncate(256 << 20)
        subprocess.run(["mkfs.ext4", "-q", "-b", "4096", "-O", "encrypt", self.file], check=True)

    @contextmanager
    def mounted(self):
        if subprocess.run(["mount", "-o", "loop", self.file, self.place], check=False).returncode:
            pytest.skip("images cannot be mounted here")
        try:
            yield
        finally:
            subprocess.run(["umount", self.place], check=True)

    def has(self, word):
        return subprocess.run(["grep", "-qaF", word, self.file], check=False).returncode == 0


@pytest.fixture
def image(tmp_path):
    can_encrypt = Path("/sys/fs/ext4/features/encryption").exists()
    if os.geteuid() or not can_encrypt or not shutil.which("mkfs.ext4"):
        pytest.skip("this needs root, mkfs.ext4 and a kernel with fscrypt")
    return Image(tmp_path)


def command(*words):
    ended = subprocess.run(
        [*QUOIT, *map(str, words)], capture_output=True, text=True, timeout=120, check=False
    )
    return ended.returncode, ended.stdout + ended.stderr


@contextmanager
def node(directory, *flags, **environment):
    """Yields a client of the node, and its admin address."""
    ((resp, admin, peer),) = choose(1, 0)
    ports = ["--resp-port", resp, "--admin-port", admin, "--peer-port", peer]
    ready = directory.parent / f"ready-{secrets.token_hex(4)}"
    words = ["serve", "--data-dir", directory, "--ready-file", ready, *ports, *flags]
    process = subprocess.Popen([*QUOIT, *map(str, words)], env={**os.environ, **environment})
    try:
        end = time.monotonic() + 120
        while not ready.exists():
            assert process.poll() is None and time.monotonic() < end
            time.sleep(0.05)
        with quoit.connect(f"redis://127.0.0.1:{resp}") as store:
            yield store, f"127.0.0.1:{admin}"
    finally:
        process.terminate()
        process.wait(120)


def test_a_disk_has_no_plain_text_and_only_the_newest_key_opens_it(image, tmp_path):
    data, secret, plain = image.place / "data", secrets.token_hex(16), secrets.token_hex(16)
    old, new = tmp_path / "old.key", tmp_path / "new.key"
    for file in (old, new):
        file.write_text(secrets.token_hex(32) + "\n")
    with image.mounted():
        with node(image.place / "plain") as (store, admin):
            store.set("a", plain)
            assert "n1 not encrypted" in command("key", "status", "--admin", admin)[1]
        with node(data, "--key-file", old) as (store, admin):
            store.set("a", secret)
            assert "n1 encrypted (fscrypt)" in command("key", "status", "--admin", admin)[1]
            with quoit.connect(f"file:{data}/sealed") as local:
                assert local.get("a") == store.get("a")
            rotation = ("--data-dir", data, "--key-file", old, "--new-key-file", new)
            assert command("key", "rotate", *rotation)[0] == 0
    assert image.has(plain)
    assert not any(map(image.has, (secret, old.read_text().strip(), new.read_text().strip())))
    with image.mounted():
        assert "node.json" not in os.listdir(data / "sealed")
        assert "is encrypted; give its key" in command("serve", "--data-dir", data)[1]
        assert "does not open" in command("serve", "--data-dir", data, "--key-file", old)[1]
        with pytest.raises(Exception, match="it is encrypted"):
            quoit.connect(f"file:{data}").ping()
        (data / "key.json").write_text("damaged")
        with node(data, QUOIT_KEY=new.read_text()) as (store, _):
            assert store.get("a") in (secret, secret.encode())
        assert (data / "key.json").read_text() == (data / "key.json.copy").read_text()
        for name in ("key.json", "key.json.copy"):
            (data / name).unlink()
        assert "key.json is missing" in command("serve", "--data-dir", data, "--key-file", new)[1]
