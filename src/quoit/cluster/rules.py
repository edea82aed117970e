"""The rules for changes to the cluster's record (changes.py).

`change_cluster(state, change, now_ms)` returns the next state, or raises Refused with a reason for people.
Only the leader of the meta shard runs it.
"""

from collections.abc import Callable
from typing import Any

import msgspec

from quoit.base.limits import AGE_MS_MAX, REPLICAS_MAX, USERS_BYTES_MAX, USERS_MAX
from quoit.base.slots import META_SHARD
from quoit.base.words import count
from quoit.cluster.changes import (
    EXPIRED_TOKEN,
    STALE,
    USED_TOKEN,
    AddToken,
    BeginJob,
    BeginMerge,
    BeginSplit,
    Change,
    ChangeUser,
    DeleteUsers,
    EndJob,
    EndMerge,
    EndSplit,
    Found,
    Guarded,
    Join,
    NodeSeen,
    NotYet,
    PinMerge,
    PlaceShards,
    Plain,
    Progress,
    Raise,
    Refused,
    SetAllChannels,
    SetNode,
    SetSettings,
    SetState,
    encode_change,
)
from quoit.cluster.fields import NODE_ID_MAX, unfit_node, unfit_weight, unfit_zone
from quoit.cluster.observed import fingerprint
from quoit.cluster.state import (
    ALL_CHANNELS_LEVEL,
    AVOIDS_NODES,
    DEAD,
    DECOMMISSIONING,
    DRAINING,
    GONE,
    HOLDERS,
    JOBS_MAX,
    JOINING,
    LIVE,
    OBSERVERS_LEVEL,
    OLD_READS_LEVEL,
    REMOVED,
    SECURITY_LEVEL,
    ClusterState,
    Job,
    NodeRecord,
    SplitRecord,
    zone_list,
)
from quoit.data.users import RuleError, changed, is_undecided, with_passwords_of
from quoit.placement.shard_map import ShardMap, ShardRange

__all__ = ["change_cluster", "number_of", "require_readable"]

_LOG_MAX = 200
_TOKENS_MAX = 100
_SETTING_LEVELS = {
    "plain": SECURITY_LEVEL,
    "erase_after_days": SECURITY_LEVEL,
    "history_bytes": SECURITY_LEVEL,
    "readonly_max_age_ms": OLD_READS_LEVEL,
    "all_channels": ALL_CHANNELS_LEVEL,
}
"""Setting -> the level from which it can be changed."""


def change_cluster(state: ClusterState, change: Change, now_ms: int) -> ClusterState:
    """The next state, or `state` itself if nothing changes. Raises Refused."""
    if isinstance(change, Guarded):
        if change.version != state.version:
            raise Refused(f"{STALE}{state.version}, not {change.version}")
        change = change.change
    if not state.nodes and not isinstance(change, Found):
        raise NotYet("the cluster has no record yet; try again in a second")
    after = _CHANGES[type(change)](state, change, now_ms)
    # An invalid change is refused first, because no upgrade would help it.
    require_readable(state, change)
    if after == state:
        return state
    return msgspec.structs.replace(after, version=state.version + 1)


def require_readable(state: ClusterState, change: Plain) -> None:
    """Raise NotYet if the cluster's level is too low for the change. Whoever proposes it has to ask, too,
    because a leader of an older release would drop the fields that it does not know, and make the rest."""
    if isinstance(change, SetAllChannels):
        change = _as_settings(state, change)
    if isinstance(change, SetSettings):
        for name, level in _SETTING_LEVELS.items():
            if getattr(change.settings, name) != getattr(state.settings, name):
                _require_level(state, name, level)
    if state.level >= OBSERVERS_LEVEL:
        return
    if isinstance(change, Join) and change.node.observer:
        what = "an observer"
    elif isinstance(change, SetSettings) and change.settings.lead_zones:
        what = "lead_zones"
    else:
        return
    raise NotYet(
        f"{what} needs level {OBSERVERS_LEVEL}, but the cluster has level {state.level}; finish the upgrade "
        "first (quoit status says what it waits for)"
    )


_replace = msgspec.structs.replace


def _create(state: ClusterState, change: Found, now_ms: int) -> ClusterState:
    if state.nodes:
        raise Refused("the cluster already has a record")
    nodes = tuple(_replace(node, since_ms=now_ms) for node in change.nodes)
    return _replace(state, nodes=nodes, shards=change.shards, settings=change.settings)


def _join(state: ClusterState, change: Join, now_ms: int) -> ClusterState:
    asked = change.node
    if problem := unfit_node(asked):
        raise Refused(problem)
    if change.token:
        until = state.tokens.get(change.token)
        if until is None or until < now_ms:
            raise Refused(EXPIRED_TOKEN)
    if asked.id:
        known = state.node(asked.id)
    else:
        known = next((node for node in state.nodes if _is_same_request(node, asked)), None)
    if known is not None and not _is_same_request(known, asked):
        raise Refused(f"number {asked.id} belongs to {known.name}, which is {known.state}")
    number = asked.id or (known.id if known is not None else state.nodes[-1].id + 1)
    if number > NODE_ID_MAX:
        raise Refused(f"a node has had the number {NODE_ID_MAX}; choose a free one with --node-id")
    name = asked.name or (known.name if known is not None else _default_name(state, asked, number))
    first = state.node(state.used_tokens.get(change.token, 0))
    if first is not None and known is None and first.host != asked.host:
        raise Refused(USED_TOKEN)
    if first is None and change.one_machine:
        # At any level. A leader from before level 8 drops this, which is no worse than never noting it.
        state = _replace(state, used_tokens={**state.used_tokens, change.token: number})
    for same in state.nodes:
        if same.name != name or same is known or same.state == REMOVED:
            continue
        if not _is_replaced(same, asked):
            raise Refused(f"node {same.id} is already called {name}; choose another --name")
        # Its process has released the port, and its directory was replaced before it ever connected.
        state = _with_node(state, _replace(same, state=REMOVED, since_ms=now_ms))
    if known is not None:
        return _with_node(state, _replace(asked, id=number, name=name, since_ms=known.since_ms))
    node = _replace(asked, id=number, name=name, state=JOINING, since_ms=now_ms)
    return _replace(state, nodes=tuple(sorted((*state.nodes, node), key=lambda one: one.id)))


def _default_name(state: ClusterState, asked: NodeRecord, number: int) -> str:
    """The name of a node that has asked for none."""
    others = (node for node in state.nodes if node.state != REMOVED)
    taken = {node.name for node in others if not _is_replaced(node, asked)}
    return _free_name(NodeRecord(id=number, name=f"n{number}"), taken)


def _is_replaced(namesake: NodeRecord, asked: NodeRecord) -> bool:
    """Whether the new node `asked` may take the name and the place of this one."""
    return namesake.state == JOINING and _is_same_place(namesake, asked)


def _is_same_request(node: NodeRecord, asked: NodeRecord) -> bool:
    """Whether `node` repeats its request to join: it already has an id, but its start failed. Nodes of older
    releases send another random text each time, and their leaders record none."""
    if node.state != JOINING:
        return False
    if node.request and asked.request:
        return node.request == asked.request
    return node.name == asked.name or _is_same_place(node, asked)


def _is_same_place(node: NodeRecord, asked: NodeRecord) -> bool:
    """Whether both have the same address. A node binds its ports before it asks to join, so only one of them
    can still run."""
    same = (node.host, node.peer_port) == (asked.host, asked.peer_port)
    return same and bool(asked.peer_port)


def number_of(state: ClusterState, change: Change) -> int:
    """The id of the node that has just joined by this change; 0 if none has."""
    if not isinstance(change, Join):
        return 0
    asked = change.node
    same = (node.id for node in state.nodes if _is_same_request(node, asked))
    return asked.id or next(same, state.nodes[-1].id)


def _free_name(node: NodeRecord, taken: set[str]) -> str:
    """The node's name, with its id appended until the result is not `taken`."""
    name = node.name
    while name in taken:
        name += f"-{node.id}"
    return name


def _update_node(state: ClusterState, change: NodeSeen, now_ms: int) -> ClusterState:
    said = change.node
    known = state.node(said.id)
    if known is None:
        name = _free_name(said, {node.name for node in state.nodes})
        node = _replace(said, name=name, state=LIVE, since_ms=now_ms)
        return _replace(state, nodes=tuple(sorted((*state.nodes, node), key=lambda one: one.id)))
    if known.state == REMOVED:
        raise Refused(f"node {said.id} was removed; start it with an empty directory to join again")
    comes = known.state in (JOINING, DEAD)
    # Several nodes report this one, and some may not know its latest address yet.
    latest = said if said.moves >= known.moves else known
    node = _replace(
        known, host=latest.host, peer_port=latest.peer_port, resp_port=latest.resp_port,
        admin_port=latest.admin_port, moves=latest.moves, version=said.version or known.version,
        state=LIVE if comes else known.state, since_ms=now_ms if comes else known.since_ms, request="",
    )  # fmt: skip
    return _with_node(state, node)


def _set_state(state: ClusterState, change: SetState, now_ms: int) -> ClusterState:
    node = _require_node(state, change.node)
    if node.state == change.state and not _was_cancelled(state, node):
        return state
    if node.state == REMOVED:
        if change.state != DEAD:
            raise Refused(
                f"{node.name} was removed; if its data directory still exists, take it back with: quoit node "
                f"recommission {state.word_for(node)}"
            )
        taken = {one.name for one in state.nodes if one.state != REMOVED}
        node = _replace(node, name=_free_name(node, taken))
    others = [one for one in state.nodes if one.is_holder and one.id != node.id]
    # The cluster counts on none of these, so it loses nothing even if no node can hold replicas.
    is_spare = node.observer or node.state in (JOINING, REMOVED)
    if change.state in (DECOMMISSIONING, DEAD) and not (others or is_spare):
        raise Refused(f"{node.name} is the last node")
    if change.state in HOLDERS and node.state in (DEAD, JOINING):
        raise Refused(f"{node.name} is {node.state}; it becomes live when it connects")
    if change.state == DRAINING and node.state == DECOMMISSIONING:
        raise Refused(
            f"{node.name} is being decommissioned; stop that with: "
            f"quoit node recommission {state.word_for(node)}"
        )
    if change.state == REMOVED:
        holds = [shard.id for shard in state.shards if node.id in shard.replicas]
        if holds and node.state not in GONE:
            raise Refused(
                f"{node.name} has replicas of {count(len(holds), 'shard')}; "
                f"use: quoit node decommission {state.word_for(node)}"
            )
    allowed = (LIVE, DRAINING, DECOMMISSIONING, DEAD, REMOVED)
    if change.state not in allowed:
        raise Refused(f"there is no state {change.state!r}; choose one of: {', '.join(allowed)}")
    # A node keeps its request until it has connected. Before that, it must get no replicas.
    is_new = (node.state, change.state) == (DECOMMISSIONING, LIVE) and node.request
    after = JOINING if is_new else change.state
    return _with_node(state, _replace(node, state=after, since_ms=now_ms))


def _was_cancelled(state: ClusterState, node: NodeRecord) -> bool:
    """Whether the newest job was cancelled after the node's decommission began. A later `since_ms` lets the
    rebalancer plan again."""
    if node.state != DECOMMISSIONING or not state.jobs:
        return False
    return state.jobs[-1].state == "cancelled" and node.since_ms <= state.jobs[-1].ended_ms


def _set_node(state: ClusterState, change: SetNode, now_ms: int) -> ClusterState:
    node = _require_node(state, change.node)
    weight = node.weight if change.weight is None else change.weight
    zone = node.zone if change.zone is None else change.zone
    if problem := unfit_zone(zone) or unfit_weight(weight):
        raise Refused(problem)
    return _with_node(state, _replace(node, zone=zone, weight=weight))


def _place(state: ClusterState, change: PlaceShards, now_ms: int) -> ClusterState:
    after = _with_shards(state, change.shards)
    return _replace(after, placed_for=change.placed_for or state.placed_for)


def _begin_job(state: ClusterState, change: BeginJob, now_ms: int) -> ClusterState:
    running = state.running()
    if running is not None:
        raise Refused(f"job {running.id} ({running.kind}) is under way; wait for it, or cancel it")
    job = _replace(
        change.job, id=state.next_job, begun_ms=now_ms, total=len(change.job.steps),
        log=tuple((now_ms, line) for _, line in change.job.log),
    )  # fmt: skip
    earlier = [_replace(one, log=()) for one in state.jobs]
    if job.steps:
        job = _replace(job, before=job.before or state.shards)
        earlier = [_replace(one, before=()) for one in earlier]
    else:
        ended = "done" if job.state == "running" else job.state
        job = _replace(job, state=ended, ended_ms=now_ms)
    after = _with_shards(state, change.shards) if change.shards else state
    jobs = (*earlier, job)[-JOBS_MAX:]
    placed_for = change.placed_for or state.placed_for
    return _replace(after, jobs=jobs, next_job=state.next_job + 1, placed_for=placed_for)


def _progress(state: ClusterState, change: Progress, now_ms: int) -> ClusterState:
    job = _require_running(state, change.job)
    left = tuple(step for step in job.steps if step not in change.done)
    if left == job.steps:
        return state
    log = (*job.log, *((now_ms, line) for line in change.log))[-_LOG_MAX:]
    job = _replace(job, steps=left, finished=job.total - len(left), log=log)
    return _with_job(state, _add_bytes(job, change))


def _end_job(state: ClusterState, change: EndJob, now_ms: int) -> ClusterState:
    job = _require_running(state, change.job)
    log = (*job.log, (now_ms, change.reason or change.state))[-_LOG_MAX:]
    ended = _replace(
        job, state=change.state, reason=change.reason, ended_ms=now_ms, steps=(), log=log
    )
    after = _with_shards(state, change.shards) if change.shards else state
    if job.steps and fingerprint(state) != state.placed_for:
        # A plan stays due even if the change of the nodes is undone before it is made.
        after = _replace(after, placed_for="")
    if job.reason == AVOIDS_NODES and change.state == "done":
        after = _replace(after, placed_for="")
    return _with_job(after, _add_bytes(ended, change))


def _add_bytes(job: Job, change: Progress | EndJob) -> Job:
    moved, least = job.moved + change.moved, job.bytes_min + change.bytes_min
    return _replace(job, moved=moved, bytes_min=least)


def _begin_split(state: ClusterState, change: BeginSplit, now_ms: int) -> ClusterState:
    shard = state.shard(change.shard)
    if shard is None:
        raise Refused(f"there is no shard {change.shard}")
    if busy := _changes_slots(state, shard.id):
        raise Refused(busy)
    if shard.slot_low == shard.slot_high:
        raise Refused(f"shard {shard.id} has only one slot, so it cannot be split")
    if change.at and not shard.slot_low < change.at <= shard.slot_high:
        raise Refused(
            f"shard {shard.id} has the slots {shard.slot_low} to {shard.slot_high}; the new shard can begin "
            f"at {shard.slot_low + 1} or later, not at {change.at}"
        )
    child = max(state.next_shard, *(one.id + 1 for one in state.shards))
    if child >= META_SHARD:
        raise Refused("there have been as many shards as there can be")
    split = SplitRecord(shard.id, child, change.at)
    return _replace(state, splits=(*state.splits, split), next_shard=child + 1)


def _changes_slots(state: ClusterState, *shards: int) -> str:
    """Why the slots of these shards cannot change now; "" if they can."""
    for shard in shards:
        if any(split.shard == shard for split in state.splits):
            return f"shard {shard} is being split already"
        for giver in state.merges:
            taker = state.below(giver)
            if shard == giver or (taker is not None and shard == taker.id):
                return f"shard {shard} is being merged"
    return ""


def _begin_merge(state: ClusterState, change: BeginMerge, now_ms: int) -> ClusterState:
    if state.shard(change.shard) is None:
        raise Refused(f"there is no shard {change.shard}")
    below = state.below(change.shard)
    if below is None:
        raise Refused(f"shard {change.shard} has the first slots, so there is no shard below it")
    if busy := _changes_slots(state, change.shard, below.id):
        raise Refused(busy)
    return _replace(state, merges=(*state.merges, change.shard))


def _pin_merge(state: ClusterState, change: PinMerge, now_ms: int) -> ClusterState:
    if change.shard not in state.merges or change.shard in state.merge_epochs:
        raise Refused(f"shard {change.shard} needs no epoch")
    return _replace(state, merge_epochs={**state.merge_epochs, change.shard: change.epoch})


def _end_merge(state: ClusterState, change: EndMerge, now_ms: int) -> ClusterState:
    giver, taker = state.shard(change.shard), state.below(change.shard)
    if change.shard not in state.merges or giver is None or taker is None:
        raise Refused(f"shard {change.shard} is not being merged")
    merges = tuple(one for one in state.merges if one != change.shard)
    epochs = dict(state.merge_epochs)
    pinned = epochs.pop(change.shard, 0)
    if change.reason:
        if pinned != change.epoch:
            raise Refused("this is about an earlier merge")
        return _replace(state, merges=merges, merge_epochs=epochs)
    after = tuple(
        ShardRange(one.id, one.slot_low, giver.slot_high, one.replicas) if one is taker else one
        for one in state.shards
        if one is not giver
    )
    newest = max(one.id + 1 for one in state.shards)
    jobs = tuple(_replace(job, before=()) for job in state.jobs)
    return _replace(
        state, merges=merges, merge_epochs=epochs, shards=after, epoch=state.epoch + 1, jobs=jobs,
        next_shard=max(state.next_shard, newest),
    )  # fmt: skip


def _end_split(state: ClusterState, change: EndSplit, now_ms: int) -> ClusterState:
    split = next((one for one in state.splits if one.shard == change.shard), None)
    if split is None:
        raise Refused(f"shard {change.shard} is not being split")
    after = ShardMap.of(state.shards).split(split.shard, change.at, split.child)
    splits = tuple(one for one in state.splits if one != split)
    # Earlier placements are for other shards, so there is no way back to them.
    jobs = tuple(_replace(job, before=()) for job in state.jobs)
    return _replace(state, splits=splits, shards=after.shards, epoch=state.epoch + 1, jobs=jobs)


def _set_settings(state: ClusterState, change: SetSettings, now_ms: int) -> ClusterState:
    wanted = change.settings
    if not 1 <= wanted.replication_factor <= REPLICAS_MAX:
        raise Refused(f"replication_factor must be between 1 and {REPLICAS_MAX}")
    for name in wanted.__struct_fields__:
        value = getattr(wanted, name)
        if name == "readonly_max_age_ms":
            if not 0 <= value <= AGE_MS_MAX:
                raise Refused(f"{name} must be between 0 and {AGE_MS_MAX}, not {value}")
        elif not isinstance(value, bool | str) and value < 1:
            raise Refused(f"{name} must be 1 or more, not {value}")
    if wanted.lead_zones != state.settings.lead_zones:
        _require_zones(state, zone_list(wanted.lead_zones))
    return _replace(state, settings=wanted)


def _set_all_channels(state: ClusterState, change: SetAllChannels, now_ms: int) -> ClusterState:
    return _set_settings(state, _as_settings(state, change), now_ms)


def _as_settings(state: ClusterState, change: SetAllChannels) -> SetSettings:
    return SetSettings(_replace(state.settings, all_channels=change.on))


def _require_zones(state: ClusterState, zones: list[str]) -> None:
    """Refuse zones in which no node could lead."""
    nodes = [node for node in state.nodes if node.state != REMOVED]
    able = sorted({node.zone or node.name for node in nodes if not node.observer})
    for zone in zones:
        if zone not in able:
            observed = any((node.zone or node.name) == zone for node in nodes)
            why = "only observers are" if observed else "no node is"
            raise Refused(
                f"{why} in the zone {zone!r}; nothing was changed; lead_zones may name: {', '.join(able)}"
            )


def _require_level(state: ClusterState, what: str, level: int = SECURITY_LEVEL) -> None:
    if state.level < level:
        raise NotYet(
            f"{what} cannot be changed while nodes may run an older release; finish the upgrade first "
            "(quoit status says what it waits for)"
        )


def _add_token(state: ClusterState, change: AddToken, now_ms: int) -> ClusterState:
    alive = {digest: until for digest, until in state.tokens.items() if until >= now_ms}
    if len(alive) >= _TOKENS_MAX:
        raise Refused(f"there are already {len(alive)} join tokens; wait until some expire")
    used = {digest: node for digest, node in state.used_tokens.items() if digest in alive}
    return _replace(state, tokens={**alive, change.digest: change.until_ms}, used_tokens=used)


def _raise(state: ClusterState, change: Raise, now_ms: int) -> ClusterState:
    return _replace(state, level=max(state.level, change.level))


def _change_user(state: ClusterState, change: ChangeUser, now_ms: int) -> ClusterState:
    _require_level(state, "users")
    user = state.users.get(change.name, change.first)
    # Builds up to 6c6ca3e6 send a blank `first`, which is off, if the user is stored.
    if is_undecided(user) and change.first.on:
        user = with_passwords_of(user, change.first)
    try:
        user = changed(user, change.modifiers)
    except RuleError as error:
        raise Refused(str(error)) from None
    users = {**state.users, change.name: user}
    if len(users) > USERS_MAX or len(encode_change(users)) > USERS_BYTES_MAX:
        raise Refused(
            f"a cluster can have {USERS_MAX} users with {USERS_BYTES_MAX >> 20} MiB of rules together; "
            "nothing was changed"
        )
    return _replace(state, users=users)


def _delete_users(state: ClusterState, change: DeleteUsers, now_ms: int) -> ClusterState:
    gone = frozenset(change.names)
    users = {name: user for name, user in state.users.items() if name not in gone}
    return _replace(state, users=users)


_CHANGES: dict[type, Callable[[ClusterState, Any, int], ClusterState]] = {
    Found: _create, Join: _join, NodeSeen: _update_node, SetState: _set_state, SetNode: _set_node,
    PlaceShards: _place, BeginJob: _begin_job, Progress: _progress, EndJob: _end_job,
    SetSettings: _set_settings, AddToken: _add_token, BeginSplit: _begin_split, EndSplit: _end_split,
    BeginMerge: _begin_merge, EndMerge: _end_merge, PinMerge: _pin_merge, Raise: _raise,
    ChangeUser: _change_user, DeleteUsers: _delete_users, SetAllChannels: _set_all_channels,
}  # fmt: skip


def _require_node(state: ClusterState, number: int) -> NodeRecord:
    node = state.node(number)
    if node is None:
        raise Refused(f"there is no node {number}")
    return node


def _require_running(state: ClusterState, number: int) -> Job:
    job = state.job(number)
    if job is None:
        raise Refused(f"there is no job {number}")
    if job.state != "running":
        raise Refused(f"job {number} is {job.state}")
    return job


def _with_node(state: ClusterState, node: NodeRecord) -> ClusterState:
    return _replace(state, nodes=tuple(node if one.id == node.id else one for one in state.nodes))


def _with_job(state: ClusterState, job: Job) -> ClusterState:
    jobs = tuple(job if one.id == job.id else one for one in state.jobs)
    return _replace(state, jobs=jobs)


def _slots(shard: ShardRange) -> tuple[int, int, int]:
    return shard.id, shard.slot_low, shard.slot_high


def _with_shards(state: ClusterState, shards: tuple[ShardRange, ...]) -> ClusterState:
    if [_slots(one) for one in shards] != [_slots(one) for one in state.shards]:
        raise Refused("the shards have changed since this placement was made")
    if shards == state.shards:
        return state
    return _replace(state, shards=shards, epoch=state.epoch + 1)
