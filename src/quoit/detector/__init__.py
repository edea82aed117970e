"""Failure detection: each node decides for itself which peers are live, suspect, unreachable or dead.

The detector does no I/O; node/services/liveness.py runs it. Times are microseconds of the node's own clock
(`Clock.now_us`), which are never compared with those of other nodes.

Inputs of a `Detector`:

  constructor          `incarnation` must be greater than 0, for example wall_ms at the start. Peers report
                       RESTARTED only if it is greater than in all earlier runs of this node.
  heard(peer, now)     Call it for every frame from a peer. All frames count as heartbeats, so the detector
                       sends nothing on a busy link.
  step(peer, m, now)   Call it for every detector message in a frame. Includes `heard`.
  connection(...)      Call it when the connection to a peer is established or lost. A loss causes suspicion
                       at once.
  synced(latency)      Call it after each sync of the log, and at ticks with the age of an unfinished sync.
  tick(now)            Call it every `tick_us`, preferably after processing the frames that had arrived.
  add_peer, remove_peer  Call them when nodes join and leave.
  set_near(peers, now) Call it when other peers share a shard with this node. They are watched more closely.
  messages(), events() Call them at the end of each turn. Messages are small and may be lost. Send them as
                       urgent frames, so that bulk data do not delay them.

Outputs (`Event`):

  SUSPECT      The peer was silent for too long. No action is necessary, but a leader may prefer others.
  UNREACHABLE  Neither this node nor its helpers can reach the peer. Send clients elsewhere, but move no data.
  LIVE         The peer was heard again.
  DEAD         The peer was unreachable for `dead_after_us`. This is the view of one node. Changes of members
               must be agreed on through the log. The other nodes then call `mark_dead`, and this node must
               do so again after a restart, because the detector stores nothing on disk.
  RETURNED     A dead peer was heard. It stays DEAD until its replicas are up to date or removed. Then call
               `readmit` or `remove_peer`. Until then, give it no replicas and ignore its answers as a member.
  RESTARTED    The peer has a new incarnation, so its process has restarted.

Invariants: Only `readmit` and `remove_peer` end the state DEAD. A peer becomes UNREACHABLE only after it
was SUSPECT for `rounds` rounds of probes without an answer. It becomes DEAD only after UNREACHABLE or
through `mark_dead`, and never while this node is isolated, which means that it has no contact with a
majority of the nodes.
"""
