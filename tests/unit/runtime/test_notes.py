"""When the copy of the cluster's record is written."""

from types import SimpleNamespace

import msgspec

from quoit.cluster.state import ClusterState
from quoit.data.users import User
from quoit.runtime.notes import Notes


def test_only_other_users_are_written_sooner_than_a_second_after_the_last_write(monkeypatch):
    written = []
    monkeypatch.setattr(
        Notes, "_write", lambda self, again, write, state: written.append(state.version)
    )
    cluster = SimpleNamespace(state=ClusterState(), changed=False)
    notes = Notes(SimpleNamespace(changed=False), cluster, None, None, None)
    for version, users in enumerate([{}, {}, {"ada": User()}, {"ada": User()}], 1):
        cluster.state = msgspec.structs.replace(cluster.state, version=version, users=users)
        cluster.changed = True
        notes.tick(version / 10)
    assert written == [1, 3]
