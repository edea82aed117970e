"""Two runs of `quoit backup create` whose marks share a batch get the same moment."""

import hiredis
import pytest

from quoit.backup.archive import Archive
from quoit.backup.create import create
from quoit.backup.place import open_place
from quoit.backup.source import Source
from quoit.node.services.history import PASS, Question
from tests.unit.node.backups.test_history import Through, back_up, values, write
from tests.unit.node.harness import Cluster


class Marked(Through):
    """A client whose first mark was answered with this reply."""

    def __init__(self, cluster, reply):
        super().__init__(cluster, 1)
        self.replies = [reply]

    def execute_command(self, *words):
        if words[1] == "PASS" and self.replies:
            reader = hiredis.Reader()
            reader.feed(self.replies.pop())
            return reader.gets()
        return super().execute_command(*words)


@pytest.mark.slow
def test_a_full_backup_is_stored_although_an_incremental_one_has_taken_its_moment(tmp_path):
    cluster, place = Cluster(1), open_place(str(tmp_path))
    write(cluster, "old")
    back_up(cluster, Archive(place))
    next(tmp_path.glob("0/part-*")).write_bytes(b"damage")
    write(cluster, "new")
    asked, others = [], []

    def before(name, *numbers):
        if name == "PASS" and "BASE" in asked and not others:
            cluster.members[1].history.ask(Question(PASS, 0), others.append)
        elif name == "RECORD" and len(others) == 1:
            others.append(create(Source(Marked(cluster, others[0])), Archive(place)))
        asked.append(name)

    made = create(Source(Through(cluster, 1, before)), Archive(place), full=True)
    assert others[1].previous and not Archive(place).backup(made.moment).previous
    write(cluster, "later")
    later = back_up(cluster, Archive(place))
    assert values(Archive(place), later.moment) == {b"later"}
