"""Encrypts a data directory with the file system's own encryption (fscrypt, policy version 2).

The kernel encrypts the contents and names of everything in `sealed`, so the log and the engine need no code
of their own for it. This needs Linux 5.4 and a file system with the feature `encrypt`, but not root.

    key.json   {"version": 1, "wraps": {name of a master key: nonce (12 bytes) and AES-256-GCM of the data
               key, in hex}}. `key.json.copy` is the same, because one bad block must not cost all data
    sealed/    the node's directory
    lock/      an empty directory. Every release needs a file with this name, so a process that does not know
               of the key stops instead of beginning an empty store beside the real one
    workers.json/  the same for a supervisor of workers, which takes no lock

The data key is random and never changes. The master key is the operator's, and is never stored.
"""

import contextlib
import errno
import fcntl
import hmac
import json
import os
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

from quoit.base.errors import BadRequest, DiskFault
from quoit.runtime.disk import RealDisk, RealFile
from quoit.runtime.paths import is_file, may_exist

__all__ = [
    "advice_for_copy",
    "files_of",
    "is_encrypted",
    "is_open",
    "is_sealed",
    "is_unused",
    "master_key",
    "rotate",
    "unseal",
    "why_hidden",
    "why_no_node",
    "why_no_store",
    "wrapped",
    "wrapping_key",
]

_FILES = ("key.json", "key.json.copy")
_SEALED = "sealed"
_GUARD = "lock"
_WORKERS_GUARD = "workers.json"
_SIGNS_OF_DATA = ("node.json", "nodes.json", "log", "data")
_MASTER_BYTES_MIN = 32
_COMMAND_S = 60.0
_NONCE_BYTES = 12

# From linux/fscrypt.h.
_ADD_KEY, _SET_POLICY, _GET_POLICY = 0xC0506617, 0x800C6613, 0xC0096616
_BY_IDENTIFIER = 2
_POLICY_V2, _AES_256_XTS, _AES_256_CTS, _PAD_32 = 2, 1, 4, 3
_DATA_KEY_BYTES = 64
_NO_POLICY = (errno.ENODATA, errno.EOPNOTSUPP, errno.ENOTTY, errno.ENOSYS, errno.EINVAL)
"""The errors for a plain directory, or for a file system that cannot encrypt. Others prove nothing."""


def master_key(key: str = "", file: str = "", command: str = "") -> bytes | None:
    """The master key from the one source that is given, or None without any. Raises BadRequest, whose message
    never contains the key or the command's output."""
    if sum(map(bool, (key, file, command))) > 1:
        raise BadRequest("give only one of key_file, key_command and QUOIT_KEY")
    if file:
        try:
            found = Path(file).read_bytes()
        except OSError as error:
            raise BadRequest(f"the key file {file} cannot be read: {error.strerror}") from None
        if not found and Path(file).is_fifo():
            raise BadRequest(
                f"{file} is an empty pipe; what was in it can be read only once: use a file or key_command"
            )
    elif command:
        found = _output_of(command)
    elif key:
        found = os.fsencode(key)
    else:
        return None
    if len(found.strip()) < _MASTER_BYTES_MIN:
        raise BadRequest(
            f"the key must have at least {_MASTER_BYTES_MIN} characters; make one with: openssl rand -hex 32"
        )
    return found.strip()


def _output_of(command: str) -> bytes:
    try:
        ended = subprocess.run(
            ["/bin/sh", "-c", command], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL, timeout=_COMMAND_S, check=False,
        )  # fmt: skip
    except subprocess.TimeoutExpired:
        raise BadRequest(f"key_command did not end within {_COMMAND_S:.0f} s") from None
    if ended.returncode:
        raise BadRequest(
            f"key_command ended with exit code {ended.returncode}; run it yourself to see its output"
        )
    return ended.stdout


def is_sealed(directory: Path) -> bool:
    """Whether this data directory needs a key."""
    return any(os.path.exists(directory / name) for name in _FILES)


def is_open(directory: Path) -> bool:
    """Whether this data directory needs a key, and the kernel has it already. False for a plain copy."""
    sealed = files_of(directory)
    return is_sealed(directory) and _shows_data(sealed) and is_encrypted(sealed)


def is_unused(directory: Path) -> bool:
    """Whether this data directory is missing, or has neither keys nor data. Raises OSError."""
    names = (*_FILES, _SEALED, _WORKERS_GUARD, *_SIGNS_OF_DATA)
    return not any(may_exist(directory / name) for name in names)


def files_of(directory: Path) -> Path:
    """Where a node with a key has its files in this data directory."""
    return directory / _SEALED


def is_encrypted(directory: Path) -> bool:
    """Whether the kernel encrypts the files in this directory with fscrypt, whoever has set that up."""
    return _policy_error(directory) is None


def _policy_error(directory: Path) -> int | None:
    """The error number with which the kernel refuses to name the directory's encryption policy, or None."""
    try:
        _policy(directory)
    except OSError as error:
        return error.errno
    return None


def _policy(directory: Path) -> tuple[int, bytes]:
    """The version of the directory's encryption policy, and the identifier of its key if that version is 2.
    Raises OSError."""
    argument = bytearray(struct.pack("=Q24x", 24))
    with _opened(directory) as fd:
        fcntl.ioctl(fd, _GET_POLICY, argument)
    return argument[8], bytes(argument[16:])


def _has_other_key(sealed: Path, key: bytes) -> bool:
    """Whether the kernel says that another data key encrypts the directory. Unlike `_unlock`, this leaves the
    directory closed."""
    try:
        version, identifier = _policy(sealed)
    except OSError:
        return False
    # The kernel derives the identifier with HKDF-SHA512, without a salt and with the info "fscrypt\0\1".
    derived = hmac.digest(hmac.digest(b"", key, "sha512"), b"fscrypt\0\1\1", "sha512")
    return version == _POLICY_V2 and identifier != derived[:16]


def unseal(directory: Path, master: bytes | None) -> Path:
    """The directory for the node's files, ready for use. With a key, a new directory is encrypted. Raises
    BadRequest if the key is missing or wrong, or if the directory cannot be encrypted."""
    if master is None:
        if is_sealed(directory):
            raise BadRequest(
                advice_for_copy(directory)
                or f"{directory} is encrypted; give its key with --key-file, --key-command or QUOIT_KEY"
            )
        return directory
    _refuse_inner(directory)
    has_data = any((directory / name).exists() for name in _SIGNS_OF_DATA)
    if not is_sealed(directory) and (has_data or is_file(directory / _WORKERS_GUARD)):
        raise BadRequest(
            f"{directory} has data that are not encrypted, and only an empty directory can be encrypted; "
            "start the node without a key, or replace it by one with an empty --data-dir"
        )
    if is_file(directory / _GUARD):
        raise BadRequest(
            f"{directory / _GUARD} is the file of a node without a key; if no such node runs, remove it"
        )
    try:
        with _guarded(directory):
            if is_sealed(directory):
                key, wraps = _unwrap(directory, master)
                _unlock(directory / _SEALED, key)
                # If only the wraps of other keys differ, this key cannot tell which file is right.
                name, _ = wrapping_key(master)
                if any(_read(directory / file).get(name) != wraps[name] for file in _FILES):
                    # A node must also start on a full disk.
                    with contextlib.suppress(DiskFault, OSError):
                        _write(directory, wraps)
            else:
                _create(directory, master)
            with contextlib.suppress(OSError):
                (directory / _WORKERS_GUARD).mkdir(0o700, exist_ok=True)
    except OSError as error:
        raise BadRequest(advice_for_copy(directory) or _explained(directory, error)) from None
    return files_of(directory)


def rotate(directory: Path, old: bytes, new: bytes, *, keep_old: bool = False) -> None:
    """Let the master key `new` open the directory, and no other one unless `keep_old`. The node may be
    running. Raises BadRequest, DiskFault or OSError. After a failure, one of the two keys still works."""
    _refuse_inner(directory)
    if not is_sealed(directory):
        raise BadRequest(f"{directory} is not an encrypted data directory")
    with _guarded(directory):
        key, wraps = _unwrap(directory, old)
        if any(other != key for other, _ in _data_keys(directory, old)):
            raise BadRequest(
                f"{' and '.join(_FILES)} in {directory} have different data keys, so one of them belongs "
                "to another directory; nothing was changed. Move that one away, and try again"
            )
        if _has_other_key(directory / _SEALED, key):
            raise BadRequest(
                f"this key opens only a key file that belongs to another directory than {directory}; "
                f"nothing was changed. Give this node's key, or restore its {_FILES[0]}"
            )
        _write(directory, (wraps if keep_old else {}) | wrapped(key, new))


def _refuse_inner(directory: Path) -> None:
    """Raise BadRequest for the encrypted files of a data directory, whose key is one level higher."""
    outer = directory.parent
    is_inner = directory.name == _SEALED and is_sealed(outer) and not is_sealed(directory)
    if is_inner and not advice_for_copy(outer):
        raise BadRequest(
            f"{directory} is inside an encrypted data directory; use --data-dir {outer}"
        )


def why_no_node(directory: Path) -> str:
    """The error message for a directory in which a command has found no node."""
    return why_hidden(directory) or f"{directory} is not the data directory of a node"


def why_no_store(directory: str) -> str:
    """The same for the directory of a `file:` address."""
    return why_hidden(Path(directory)) or f"there is no store in {directory}"


def why_hidden(directory: Path) -> str:
    """Why a node's files cannot be seen in a directory, or "" if they are just missing."""
    outer = directory.parent if directory.name == _SEALED else directory
    try:
        os.stat(outer / _SEALED / "node.json")
    except OSError as error:
        if error.errno == errno.EACCES:
            return f"you may not read the files in {directory}; run the command as the node's user"
    if is_sealed(outer) and not _shows_data(outer / _SEALED):
        return f"{outer} is encrypted; start its node once with the key, which opens it"
    if is_sealed(directory):
        return f"the files of this node are in {directory / _SEALED}; use that path"
    return ""


def _shows_data(sealed: Path) -> bool:
    """Whether a node's files are visible. The kernel scrambles their names until it has the key."""
    return any(os.path.exists(sealed / name) for name in (*_SIGNS_OF_DATA, _WORKERS_GUARD))


def advice_for_copy(directory: Path) -> str:
    """How to start a plain copy of an encrypted directory, or "" if this is no such copy."""
    sealed = directory / _SEALED
    if not _shows_data(sealed) or _policy_error(sealed) not in _NO_POLICY:
        return ""
    return (
        f"the files in {sealed} are not encrypted, probably because they were copied; "
        f"to use them, start the node with --data-dir {sealed} and without a key"
    )


def _explained(directory: Path, error: OSError) -> str:
    if error.errno in (errno.EOPNOTSUPP, errno.ENOTTY):
        return (
            f"the file system of {directory} cannot encrypt. If the disk is not mounted or data_dir is "
            "wrong, correct that. Otherwise, for ext4, run once as root: tune2fs -O encrypt DEVICE. Or use "
            "an encrypted volume, and start the node without a key"
        )
    return f"{directory} cannot be opened with a key: {error}"


@contextlib.contextmanager
def _opened(directory: Path) -> Iterator[int]:
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield fd
    finally:
        os.close(fd)


@contextlib.contextmanager
def _guarded(directory: Path) -> Iterator[None]:
    """Keep other processes from changing the keys meanwhile."""
    guard = directory / _GUARD
    RealDisk(str(guard))
    with _opened(guard) as fd:
        fcntl.flock(fd, fcntl.LOCK_EX)
        try:
            yield
        finally:
            if not is_sealed(directory) and not (directory / _SEALED).exists():
                guard.rmdir()


def _create(directory: Path, master: bytes) -> None:
    sealed = directory / _SEALED
    if sealed.exists():
        if any(sealed.iterdir()):
            raise BadRequest(
                f"{directory / _FILES[0]} is missing, and the data cannot be read without it; restore it, or "
                "replace the node"
            )
        sealed.rmdir()  # The process that made it ended before it had stored the key.
    key = os.urandom(_DATA_KEY_BYTES)
    RealDisk(str(sealed))
    try:
        _unlock(sealed, key)
    except OSError:
        sealed.rmdir()
        raise
    _write(directory, wrapped(key, master))


def _unlock(sealed: Path, key: bytes) -> None:
    """Give the kernel the key, which it keeps until the file system is unmounted. An empty directory becomes
    encrypted. Raises OSError for any other one that is not encrypted with this key."""
    with _opened(sealed) as fd:
        argument = bytearray(struct.pack("=II32sII32x", _BY_IDENTIFIER, 0, b"", len(key), 0) + key)
        fcntl.ioctl(fd, _ADD_KEY, argument)
        modes = (_POLICY_V2, _AES_256_XTS, _AES_256_CTS, _PAD_32)
        fcntl.ioctl(fd, _SET_POLICY, struct.pack("=BBBB4x16s", *modes, bytes(argument[8:24])))
        os.fsync(fd)


def wrapping_key(master: bytes) -> tuple[str, bytes]:
    """The name of a master key, and the key of its wrap."""
    name = hmac.digest(master, b"quoit key name 1", "sha256").hex()[:16]
    return name, hmac.digest(master, b"quoit key wrap 1", "sha256")


def wrapped(key: bytes, master: bytes) -> dict[str, str]:
    """The name of the master key -> `key`, encrypted with it."""
    # This import takes long, and stores without a key must not pay for it.
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    name, wrapping = wrapping_key(master)
    nonce = os.urandom(_NONCE_BYTES)
    return {name: (nonce + AESGCM(wrapping).encrypt(nonce, key, None)).hex()}


def _data_keys(directory: Path, master: bytes) -> list[tuple[bytes, dict[str, str]]]:
    """The data key and all wraps of each file that this master key opens."""
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    name, wrapping = wrapping_key(master)
    found = []
    for file in _FILES:
        wraps = _read(directory / file)
        with contextlib.suppress(KeyError, TypeError, ValueError, InvalidTag):
            wrap = bytes.fromhex(wraps[name])
            key = AESGCM(wrapping).decrypt(wrap[:_NONCE_BYTES], wrap[_NONCE_BYTES:], None)
            found.append((key, wraps))
    return found


def _unwrap(directory: Path, master: bytes) -> tuple[bytes, dict[str, str]]:
    """The data key, and all wraps of the file that had it. A file that belongs to another directory counts
    only if this master key opens no other one."""
    if found := _data_keys(directory, master):
        own = (one for one in found if not _has_other_key(directory / _SEALED, one[0]))
        return next(own, found[0])
    for file in _FILES:
        try:
            (directory / file).read_bytes()
        except PermissionError as error:
            raise BadRequest(
                f"{directory / file} cannot be read: {error.strerror}; it must belong to the node's user"
            ) from None
        except OSError:
            pass
    raise BadRequest(
        f"this key does not open {directory}, or {_FILES[0]} and its copy are damaged; nothing was changed. "
        "If the right key is lost, so are this node's data: replace the node"
    )


def _read(file: Path) -> dict[str, str]:
    """The wraps in a file. Empty if it is missing or damaged."""
    try:
        found = json.loads(file.read_bytes())
        return dict(found["wraps"]) if found["version"] == 1 else {}
    except (OSError, ValueError, TypeError, KeyError):
        return {}


def _write(directory: Path, wraps: dict[str, str]) -> None:
    data = json.dumps({"version": 1, "wraps": wraps}).encode() + b"\n"
    owner = (directory / _SEALED).stat()
    disk = RealDisk(str(directory))
    for file in _FILES:
        # Unlike `replace_file`, this never opens an existing name, which could be a link to a file of root.
        partial = directory / f"{file}.new"
        partial.unlink(missing_ok=True)
        fd = os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        with contextlib.closing(RealFile(fd, partial.name)) as draft:
            if owner.st_uid != os.geteuid():
                # If root changes the key, the node's user must still be able to read it.
                os.fchown(fd, owner.st_uid, owner.st_gid)
            draft.pwrite(0, data)
            draft.sync()
        disk.rename(partial.name, file)
        disk.sync_directory()
