"""Checks every reply to the random commands of sim/commanders.py. The same commands run on a single store,
which must give the same replies.

A client has keys of its own, so its requests took effect in their order. The store has the handlers of the
cluster, but no log, no replicas, no shards and no batches. Two things are uncertain, and the checker follows
all possibilities until a reply decides:

 * A write with an unknown outcome takes effect at any later time, or never.
 * A key expires when its shard's clock passes its deadline. The nodes' clocks say when that may happen.

What this check cannot see:

 * Mistakes of the handlers themselves, which both sides make.
 * Commands of several clients on one key (LIN, SER and COLL check some), and commands on whole databases.
 * Random replies (SPOP, SRANDMEMBER), generated stream IDs, and the time that is left to a key within
   `_TOLERANCE_MS`.
 * The order of a set's members. It depends on the size limit of a batch, which bounds how many pages a
   command splits (data/collections/buckets.py).
 * HEXPIRE and HPEXPIRE: DUMP returns the times of fields, which would depend on the leader's clock.
 * If clocks were wrong, changes of a field's expiry time by less than `_TOLERANCE_MS`. Shards whose times
   differ change them when they merge (shard/retiming.py).
 * What follows after a ZREMRANGEBYSCORE with an unknown outcome, which may have removed a part. If the leader
   changes between two parts, the reply only counts the rest.
 * What follows after a connection broke while more than `_WAITING_MAX` writes were under way.
 * Deadlines that lie closer together than the error of the clocks.
"""

from collections.abc import Iterator
from functools import cache
from itertools import count

import msgspec

from quoit.data.commands.dump import open_
from quoit.data.effects import Effects
from quoit.data.errors import CommandError
from quoit.data.record import HASH, SET, STRING
from quoit.data.scripts.cache import ScriptCache
from quoit.data.scripts.interpreter import Interpreter
from quoit.data.table import COMMANDS, Context, keys_of
from quoit.data.view import View
from quoit.shard.retiming import SKEW_MS
from quoit.sim.clock import START_MS
from quoit.sim.commanders import Request, Series
from quoit.sim.history import FAIL, UNKNOWN
from quoit.sim.random_commands import LIBRARY
from quoit.sim.requests import parse
from quoit.storage.memory import MemoryEngine
from quoit.wire import resp

__all__ = ["Verdict", "check_replies"]

_BYTES_MAX = 1 << 40
_STATES_MAX = 12
"""With more possibilities the checker gives up on the series."""
_WAITING_MAX = 2
"""After more writes with an unknown outcome it gives up, too. Their orders would be too many."""
_TOLERANCE_MS = 3 * 3_600_000
"""Replies about the time that is left may differ by this much, because clocks jump by an hour. If several
jumps add up to more, the tolerance is the greatest difference between clocks plus `_RUN_MS`."""
_RUN_MS = 600_000
_UNITS_MS = {
    b"TTL": 1000, b"EXPIRETIME": 1000, b"HTTL": 1000, b"HEXPIRETIME": 1000,
    b"PTTL": 1, b"PEXPIRETIME": 1, b"HPTTL": 1, b"HPEXPIRETIME": 1,
}  # fmt: skip
"""The commands that return times, with their units."""
_UNORDERED = (b"SMEMBERS", b"SUNION", b"SINTER", b"SDIFF")
_IN_PARTS = b"ZREMRANGEBYSCORE"
_SHOWN = 12
_interpreter = cache(Interpreter)
_decode_fields = msgspec.msgpack.Decoder(dict[bytes, tuple[bytes, int]]).decode
_decode_members = msgspec.msgpack.Decoder(list[bytes]).decode
_tokens = count()


class Verdict(msgspec.Struct):
    """What the checker found in a series.

    problem  what is wrong, or ""
    checked  how many replies were compared
    forks    the greatest number of possibilities at any moment
    gave_up  whether there were too many of them
    """

    problem: str = ""
    checked: int = 0
    forks: int = 1
    gave_up: bool = False


class _State(msgspec.Struct):
    """One possible state of the keys.

    now_ms   the latest time that the keys' shard has certainly reached
    waiting  writes with an unknown outcome that have not taken effect
    """

    engine: MemoryEngine
    seq: int = 0
    counts: dict[int, int] = {}
    now_ms: int = 0
    waiting: tuple[Request, ...] = ()

    def after(self, effects: Effects | None, now_ms: int, waiting: tuple[Request, ...]) -> "_State":
        """The state after a request. This one does not change."""
        if effects is None:
            return _State(self.engine, self.seq, self.counts, now_ms, waiting)
        engine = MemoryEngine()
        engine.write([([], dict(self.engine.data))])
        return _State(engine, self.seq, dict(self.counts), now_ms, waiting).apply(effects)

    def apply(self, effects: Effects) -> "_State":
        """Change this state."""
        self.engine.write(effects.groups()[:1])
        self.seq = effects.seq
        effects.count_into(self.counts)
        return self


def check_replies(series: Series, least_ms: int, most_ms: int) -> Verdict:
    """Check the replies of a series. The errors of all clocks lie between `least_ms` and `most_ms`."""
    verdict = Verdict()
    first = _State(MemoryEngine())
    effects, _ = _run(first, [[b"FUNCTION", b"LOAD", LIBRARY]], series, START_MS)
    states = [first.apply(effects)] if effects is not None else [first]
    are_wrong = most_ms - least_ms > SKEW_MS
    unknown = 0
    for at, request in enumerate(series.requests):
        if request.outcome == FAIL:
            continue
        if request.outcome == UNKNOWN:
            if request.writes:
                unknown += 1
                is_partly_done = not request.transaction and request.commands[0][0] == _IN_PARTS
                if unknown > _WAITING_MAX or is_partly_done:
                    verdict.gave_up = True
                    return verdict
                for state in states:
                    state.waiting = (*state.waiting, request)
            continue
        low = START_MS + request.began_us // 1000 + least_ms
        high = START_MS + request.ended_us // 1000 + most_ms + 1
        deadlines = sorted(one + 1 for one in series.mixer.deadlines if one < high)
        found: list[tuple[_State, Effects | None, int]] = []
        wanted: dict[bytes, None] = {}
        for state in states:
            if are_wrong:
                # A transaction over several shards goes by the clock of one node, which may be ahead of the
                # shards' own time.
                state.now_ms = 0
            for ready in _settled(state, request, series, least_ms, deadlines):
                before = len(found)
                for one in _swept(ready, request, series, low, deadlines):
                    outcomes = _outcomes(one, request, series, max(one.now_ms, low), deadlines)
                    for now_ms, effects, reply in outcomes:
                        wanted[reply] = None
                        if _is_alike(request, reply, most_ms - least_ms):
                            found.append((one, effects, now_ms))
                    if len(found) > before:
                        break
        if not found:
            verdict.problem = _report(series, at, list(wanted))
            return verdict
        if len(found) > _STATES_MAX:
            verdict.gave_up = True
            return verdict
        verdict.checked += 1
        verdict.forks = max(verdict.forks, len(found))
        if len(found) == 1:
            [(state, effects, state.now_ms)] = found
            states = [state if effects is None else state.apply(effects)]
        else:
            states = [
                state.after(effects, now_ms, state.waiting) for state, effects, now_ms in found
            ]
    return verdict


def _settled(
    state: _State, request: Request, series: Series, least_ms: int, deadlines: list[int]
) -> Iterator[_State]:
    """The state, and those after waiting writes that may have taken effect before `request`, at any time
    since they were sent."""
    yield state
    if not state.waiting or not _share_keys([request], state.waiting):
        return
    for write in state.waiting:
        rest = tuple(one for one in state.waiting if one is not write)
        sent_ms = START_MS + write.began_us // 1000 + least_ms
        for now_ms, effects, _ in _outcomes(state, write, series, sent_ms, deadlines):
            if effects is not None:
                after = state.after(effects, max(now_ms, state.now_ms), rest)
                yield from _settled(after, request, series, least_ms, deadlines)


def _swept(
    state: _State, request: Request, series: Series, low: int, deadlines: list[int]
) -> Iterator[_State]:
    """The state, and those after the leader has removed the expired fields of the request's hashes. A hash
    without living fields exists until then."""
    yield state
    keys = [key for words in request.commands for key in keys_of(COMMANDS[words[0]], words)]
    sweep = msgspec.structs.replace(request, commands=[[b"HLEN", key] for key in keys])
    for now_ms, effects, _ in _outcomes(state, sweep, series, max(state.now_ms, low), deadlines):
        if effects is not None:
            yield state.after(effects, now_ms, state.waiting)


def _share_keys(some: list[Request], others: tuple[Request, ...]) -> bool:
    """Whether the requests may use the same keys."""
    keys = []
    for requests in (some, others):
        if any(request.strays for request in requests):
            return True
        words = [words for request in requests for words in request.commands]
        keys.append({key for one in words for key in keys_of(COMMANDS[one[0]], one)})
    return bool(keys[0] & keys[1])


def _outcomes(
    state: _State, request: Request, series: Series, first: int, deadlines: list[int]
) -> Iterator[tuple[int, Effects | None, bytes]]:
    """(time, effects, reply) of the request at all times from `first` on that make a difference. Of those
    that make none, the earliest counts, because the shard has certainly not reached a later one."""
    times = [first, *(one for one in deadlines if one > first)]

    def outcome(now_ms: int) -> tuple[Effects | None, object, bytes]:
        effects, reply = _run(state, request.commands, series, now_ms)
        return effects, (effects.ranges, effects.items) if effects is not None else None, reply

    effects, change, reply = outcome(first)
    yield first, effects, reply
    seen = [(change, reply)]
    if outcome(times[-1])[1:] == seen[0]:
        return  # If the last possible time makes no difference, those before it make none.
    for now_ms in times[1:]:
        effects, change, reply = outcome(now_ms)
        if (change, reply) not in seen:
            seen.append((change, reply))
            yield now_ms, effects, reply


def _run(
    state: _State, commands: list[list[bytes]], series: Series, now_ms: int
) -> tuple[Effects | None, bytes]:
    """Run commands on a state without changing it. Returns the effects and the replies, one after another."""
    engine = state.engine
    view = View(
        engine.get, engine.walk, 0, 16383, engine_get_many=engine.get_many, bytes_max=_BYTES_MAX
    )
    view.begin_batch(now_ms, state.seq, state.counts)
    replies = []
    for words in map(_with_time, commands):
        handler = COMMANDS[words[0]].handler
        view.command_start()
        try:
            context = Context(proto=series.proto, db=series.db, scripts=_scripts())
            replies.append(handler(view, words, context) if handler is not None else b"")
        except CommandError as error:
            view.command_undo()
            replies.append(resp.error(str(error)))
    return view.finish(), b"".join(replies)


def _scripts() -> ScriptCache:
    """A cache whose scripts and functions know nothing of earlier ones. They all share one Lua runtime,
    because making one takes longer than all the rest."""
    scripts = ScriptCache()
    scripts.interpreter = _interpreter()
    scripts.token = b"%d" % next(_tokens)
    return scripts


def _with_time(words: list[bytes]) -> list[bytes]:
    """The command with a time of expiry that does not depend on the time at which it runs. Otherwise each
    possible time would lead to a state of its own."""
    if words[0] != b"EXPIRE" or int(words[2]) <= 0:
        return words
    return [b"EXPIREAT", words[1], b"%d" % (START_MS // 1000 + int(words[2])), *words[3:]]


def _is_alike(request: Request, wanted: bytes, spread_ms: int) -> bool:
    """Whether the request's reply is the wanted one, apart from small differences of times and the order of
    sets. `spread_ms` is the greatest difference between clocks."""
    are_wrong, tolerance_ms = spread_ms > SKEW_MS, max(_TOLERANCE_MS, spread_ms + _RUN_MS)
    got = request.reply
    if request.transaction:
        head, _, got = got.partition(b"\r\n")
        if head != b"*%d" % len(request.commands):
            return False
    if got == wanted:
        return True
    at = other_at = 0
    for words in request.commands:
        if at >= len(got):
            return False
        one, at = parse(got, at)
        other, other_at = parse(wanted, other_at)
        unit_ms = _UNITS_MS.get(words[0])
        if one == other or (unit_ms and _is_near(one, other, tolerance_ms // unit_ms)):
            continue
        members = _set_members(words[0], one)
        if members and members == _set_members(words[0], other):
            continue
        if words[0] == _IN_PARTS and isinstance(one, int) and isinstance(other, int):
            if 0 <= one <= other and not request.transaction:
                continue
        if not (are_wrong and words[0] == b"DUMP" and _is_retimed(one, other, tolerance_ms)):
            return False
    return True


def _set_members(name: bytes, reply: object) -> list[bytes]:
    """The sorted members in a reply to the command `name`, with any duplicates. Empty if it is not a set."""
    if name in _UNORDERED and isinstance(reply, list):
        return sorted(reply) if all(isinstance(one, bytes) for one in reply) else []
    if name != b"DUMP" or not isinstance(reply, bytes):
        return []
    try:
        type_, value = open_(reply)
        return sorted(_decode_members(value)) if type_ == SET else []
    except (CommandError, msgspec.MsgspecError):
        return []


def _is_near(one: object, other: object, tolerance: int) -> bool:
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(
            _is_near(*pair, tolerance) for pair in zip(one, other, strict=True)
        )
    if not isinstance(one, int) or not isinstance(other, int):
        return one == other
    return one == other or (min(one, other) >= 0 and abs(one - other) <= tolerance)


def _is_retimed(one: object, other: object, tolerance_ms: int) -> bool:
    """Whether two payloads of DUMP are of one hash, but its fields expire at slightly different times."""
    fields, others = _hash_fields(one), _hash_fields(other)
    if not fields or len(fields) != len(others):
        return False
    return all(
        (name, text, bool(expire_ms)) == (other_name, other_text, bool(other_ms))
        and _is_near(expire_ms, other_ms, tolerance_ms)
        for (name, text, expire_ms), (other_name, other_text, other_ms) in zip(
            fields, others, strict=True
        )
    )


def _hash_fields(payload: object) -> list[tuple[bytes, bytes, int]]:
    """(name, value, expiry time) of the fields in a payload of DUMP. Empty if it is not that of a hash."""
    try:
        type_, value = open_(payload) if isinstance(payload, bytes) else (STRING, b"")
        fields = _decode_fields(value) if type_ == HASH else {}
    except (CommandError, msgspec.MsgspecError):
        return []
    return [(name, text, expire_ms) for name, (text, expire_ms) in fields.items()]


def _report(series: Series, at: int, wanted: list[bytes]) -> str:
    """Describe a wrong reply, with the last requests that used the same keys."""
    request = series.requests[at]
    earlier = [one for one in series.requests[:at] if _share_keys([request], (one,))]
    lines = [f"  {one.line()} = {_cut(one.reply)}" for one in earlier[-_SHOWN:]]
    replies = " or ".join(_cut(reply) for reply in wanted[:3])
    return "\n".join(
        [
            f"{request.line()} got {_cut(request.reply)}, a single store says {replies}; before:",
            *lines,
        ]
    )


def _cut(reply: bytes) -> str:
    return repr(reply if len(reply) <= 200 else reply[:100] + b" .. " + reply[-100:])
