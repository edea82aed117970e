"""Users' rules beside those of a real server."""

import random

import hiredis
import pytest

import quoit.gateways.resp.gateway  # noqa: F401 (it fills the table)
from quoit.data.categories import CATEGORIES, categories, parts
from quoit.data.rights import Rights
from quoit.data.table import COMMANDS as TABLE
from quoit.data.table import keys_of
from quoit.data.users import RuleError, User, changed, described, modifiers_of
from tests.compare.real import COMMANDS, SEED, Connection

WORDS = [b"a", b"b1", b"c:x", b"r1", b"w1", b"1", b"2", b"GET", b"STORE", b"SET", b"STREAMS", b"0"]
PATTERNS = [
    "~a", "~b*", "%R~r*", "%W~w*", "%RW~c:*", "%R~b?", "%W~a", "%R~a", "allkeys", "resetkeys", "%R~*",
    "~[ab]*", "&a", "&b*", "allchannels", "resetchannels", "%X~a", "+select|1",
    "-select|1", "+nothing", "+@nothing",
]  # fmt: skip
SHOW_OTHERS = ("cluster|getkeysinslot", "monitor", "slowlog|get")
ALWAYS = ("auth", "hello", "quit", "reset")


@pytest.fixture
def ask(real_port):
    connection = Connection(real_port)

    def run(*args):
        reader = hiredis.Reader()
        reader.feed(
            connection.run([one if isinstance(one, bytes) else one.encode() for one in args])
        )
        return reader.gets()

    yield run
    run("ACL", "DELUSER", "u")


@pytest.fixture
def shared(ask):
    """Full name -> the commands and subcommands that both servers have."""
    theirs = {name.decode() for name in ask("COMMAND", "LIST")}
    ours = (one for spec in TABLE.values() for one in (spec, *parts(spec)))
    return {spec.name.lower(): spec for spec in ours if spec.name.lower() in theirs}


def test_commands_are_in_the_same_categories(ask, shared):
    usable = {name: spec for name, spec in shared.items() if not spec.unsupported}
    wrong = {}
    for category in CATEGORIES:
        theirs = {name.decode() for name in ask("ACL", "CAT", category)} & set(usable)
        ours = {name for name, spec in usable.items() if category in categories(spec)}
        if ours != theirs:
            wrong[category] = sorted(ours ^ theirs)
    assert wrong == {}


def _random_command(rng, spec):
    args = spec.name.encode().split(b"|")
    if spec.name == "READONLY":
        return args  # Only quoit's takes arguments.
    size = abs(spec.arity) + (rng.randrange(4) if spec.arity < 0 else 0)
    return args + [rng.choice(WORDS) for _ in range(size - len(args))]


def _compare(ask, user, spec, args):
    """Fails if quoit decides otherwise, unless it is stricter for a reason that rights.py names."""
    whole = TABLE[args[0]]
    ours = Rights("u", user.selectors).denial(whole, args)
    theirs = ask("ACL", "DRYRUN", "u", *args)
    # A random BITFIELD is malformed, and its handler refuses it.
    if (ours is None) == (theirs == b"OK") or (spec.name == "BITFIELD" and b"u4" not in args):
        return
    is_malformed = spec.first_key and not keys_of(whole, args)
    if ours is not None and (is_malformed or spec.name.lower() in SHOW_OTHERS):
        return
    # Valkey does not check a lone key of PFMERGE.
    is_stricter = ours is not None and spec.name in ("PFMERGE", "XAUTOCLAIM", "XCLAIM")
    assert is_stricter, (described(user), args, ours, theirs)


def _runnable(shared):
    return [
        spec
        for name, spec in shared.items()
        if not (spec.subcommands or spec.unsupported or name in ALWAYS or spec.find_keys)
    ]


@pytest.mark.slow
def test_random_rules_allow_the_same_commands(ask, shared):
    rng = random.Random(SEED)
    runnable = _runnable(shared)

    def rule():
        chosen = rng.choice((["@all", *(f"@{one}" for one in CATEGORIES)], list(shared), None))
        return rng.choice("+-") + rng.choice(chosen) if chosen else rng.choice(PATTERNS)

    for _ in range((COMMANDS or 2000) // 10):
        rules = ["reset", *rng.choice((["+@all"], ["+@all", "~*", "&*"], []))]
        rules += [rule() for _ in range(rng.randrange(1, 5))]
        if rng.random() < 0.4:
            rules.append(f"({' '.join(rule() for _ in range(3))})")
        refused = isinstance(ask("ACL", "SETUSER", "u", *rules), hiredis.ReplyError)
        try:
            user = changed(User(), rules)
        except RuleError:
            assert refused, rules
            continue
        assert not refused, rules
        assert changed(User(), modifiers_of(described(user).split(" "))) == user
        for spec in rng.sample(runnable, 10):
            _compare(ask, user, spec, _random_command(rng, spec))


WITH_COUNTS = """
BLMPOP 0 2 r1 w1 LEFT|LMPOP 1 w1 LEFT|ZMPOP 1 r1 MIN|BZMPOP 0 1 a MIN|ZUNION 2 r1 a|ZUNIONSTORE w1 2 r1 a
ZINTER 1 w1|ZINTERSTORE r1 1 a|ZDIFF 2 a r1|ZDIFFSTORE w1 1 r1|ZINTERCARD 1 r1|SINTERCARD 2 r1 w1|EVAL x 0
EVAL x 1 r1|EVAL x 1 a|EVAL_RO x 1 r1|EVALSHA x 1 w1|FCALL x 1 a|FCALL_RO x 1 r1|SORT r1|SORT r1 STORE w1
SORT w1|SORT a STORE r1|GEORADIUS r1 0 0 1 m STORE w1|GEORADIUSBYMEMBER r1 x 1 m STOREDIST r1
XREAD STREAMS r1 a 0 0|XREAD STREAMS w1 0|XREADGROUP GROUP g c STREAMS r1 >
BITFIELD r1 GET u4 0|BITFIELD w1 GET u4 0|BITFIELD r1 SET u4 0 1|SET w1 x GET|SET w1 GET|SET a x GET
"""


@pytest.mark.parametrize("rules", ["%R~*", "%W~*", "~other", "%R~r* %W~w* ~a"])
def test_each_command_needs_the_same_rights_for_its_keys(ask, shared, rules):
    rng = random.Random(SEED)
    rules = ["reset", "+@all", *rules.split()]
    ask("ACL", "SETUSER", "u", *rules)
    user = changed(User(), rules)
    for spec in _runnable(shared) * 2:
        _compare(ask, user, spec, _random_command(rng, spec))
    for text in WITH_COUNTS.strip().replace("\n", "|").split("|"):
        args = text.encode().split()
        _compare(ask, user, TABLE[args[0]], args)
