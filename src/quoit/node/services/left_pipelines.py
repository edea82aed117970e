"""Keeps the writes behind a blocking command from running twice.

The first attempt of a pipeline may wait for minutes on a broken connection, while its client repeats it
through another node. When the wait ends, the receipts of the repetition's writes may be forgotten. So the
first attempt needs a recent proof that no repetition has passed the blocking command (numbering.Proof).
Without one, the node ends the wait and refuses the rest of the pipeline.

The repetition of a pop leaves a receipt, so the attempts and probes of waiting.py bring that proof. A command
that takes nothing, such as XREAD, may leave none. So its repetition writes a *marker*, a receipt under a name
of its own, before the commands behind it may run. The first attempt probes for that marker.
"""

from collections.abc import Callable
from functools import partial
from hashlib import blake2b
from itertools import islice
from typing import TYPE_CHECKING

from quoit.node.numbering import Numbering, Proof
from quoit.node.services.returning import finds_nothing
from quoit.node.services.waits import Wait
from quoit.node.session import Pipeline, Session
from quoit.shard.holders import HOLDERS_LEVEL
from quoit.shard.items import Item, Origin
from quoit.shard.receipts import FIRST_PLACE, OVERTAKEN, Once

if TYPE_CHECKING:
    from quoit.node.services.waiting import Waiting

__all__ = ["UNPROVEN", "LeftPipelines"]

UNPROVEN = (
    b"-CLUSTERDOWN this pipeline has waited too long without an answer from a leader; this command "
    b"changed nothing\r\n"
)


class _Request(Origin):
    """Receives the reply to a command that writes a marker or probes for it. It has its own pipeline, because
    an attempt to read changes can last for hours."""

    __slots__ = ("_done", "_owner", "_waiting")

    def __init__(self, waiting: "Waiting", done: Callable[[bytes], None]) -> None:
        self._waiting, self._done = waiting, done
        self._owner = waiting.take_pipeline()

    @property
    def owner(self) -> Pipeline:
        """See Origin."""
        return self._owner

    def deliver(self, ticket: int, reply: bytes) -> None:
        """See Origin."""
        self._waiting.return_pipeline(self._owner)
        self._done(reply)


class LeftPipelines:
    """See the module's docstring.

    _proofs   the first attempts with commands behind them -> their pipelines' proofs, unless these are final
    _markers  those of them that take nothing -> their own numbers, except while a probe is under way. The one
              that has probed last is at the end
    """

    def __init__(self, waiting: "Waiting") -> None:
        self._waiting = waiting
        self._proofs: dict[Wait, Proof] = {}
        self._markers: dict[Wait, Once] = {}

    def begin(self, wait: Wait) -> None:
        """A blocking command begins. Call this before its first attempt."""
        session, waiting = wait.item.origin, self._waiting
        # A reader of changes has no number in its item.
        numbering, once = session.numbering, session.once(wait.item.ticket, write=False)
        if once is None or not (numbering.is_followed(once) and wait.keys):
            return
        if waiting.commands.level < HOLDERS_LEVEL:
            return
        if not once.is_again:
            if not numbering.needs_proof:
                return
            self._proofs[wait] = numbering.proof(waiting.clock.now_us())
            if not wait.takes:
                self._markers[wait] = once
                if self.needs_proof(wait):
                    self._probe(wait)
        elif not wait.takes:
            session.sent()
            done = partial(self._marked, session, numbering)
            waiting.returns.seal(self._marker(wait, once, done))

    def needs_proof(self, wait: Wait) -> bool:
        """Whether it is time to renew the proof of the command's pipeline."""
        proof = self._proofs.get(wait)
        return proof is not None and proof.is_due(self._waiting.clock.now_us())

    def is_unproven(self, wait: Wait) -> bool:
        """Whether that proof has expired."""
        proof = self._proofs.get(wait)
        return proof is not None and proof.has_expired(self._waiting.clock.now_us())

    def tried(self, wait: Wait, reply: bytes) -> None:
        """An attempt or a probe of waiting.py has this reply."""
        proof = self._proofs.get(wait)
        # If the node has sent the command again, an element may come from the receipt of a repetition.
        has_run = reply[:1] != b"-" and not (wait.probes or wait.is_repeated)
        if proof is not None and wait.takes and (has_run or finds_nothing(reply)):
            proof.renew(wait.tried_us, self._waiting.clock.now_us())

    def finish(self, wait: Wait, reply: bytes) -> None:
        """The client gets this reply. Stop its pipeline unless the commands behind it may run."""
        if self.is_unproven(wait) or reply == UNPROVEN:
            wait.item.origin.numbering.stop()
        self._forget(wait)

    def look(self, now_us: int, probes_max: int) -> None:
        """Probe for markers, and end the waits without a proof before they can take something in vain."""
        for wait, proof in list(self._proofs.items()):
            if proof.is_final:
                self._forget(wait)
            elif proof.has_expired(now_us):
                self._end(wait)
        for wait in list(islice(filter(self.needs_proof, self._markers), probes_max)):
            self._probe(wait)

    def _forget(self, wait: Wait) -> None:
        self._markers.pop(wait, None)
        self._proofs.pop(wait, None)

    def _end(self, wait: Wait) -> None:
        if wait in self._proofs:
            self._waiting.end(wait.item.origin, UNPROVEN)

    def _marker(self, wait: Wait, once: Once, done: Callable[[bytes], None]) -> Item:
        """The command with the number of its marker. All releases must compute the same name."""
        name = blake2b(b"%b%d" % (once.session, once.number), digest_size=8).digest()
        marker = Once(name + FIRST_PLACE, once.number, is_kept=True, is_again=once.is_again)
        origin, item = _Request(self._waiting, done), wait.item
        return Item(origin, 0, item.args.spec, item.args.args, item.db, item.proto, marker)

    def _marked(self, session: Session, numbering: Numbering, reply: bytes) -> None:
        if reply[:1] == b"-":
            numbering.stop()
        session.came_back()
        self._waiting.commands.parking.wants_turn = True

    def _probe(self, wait: Wait) -> None:
        once, proof, clock = self._markers.pop(wait), self._proofs[wait], self._waiting.clock
        sent_us = clock.now_us()

        def probed(reply: bytes) -> None:
            if wait in self._proofs:
                self._markers[wait] = once
            if finds_nothing(reply):
                proof.renew(sent_us, clock.now_us())
            elif reply == OVERTAKEN:
                self._end(wait)

        self._waiting.returns.probe(self._marker(wait, once, probed))
