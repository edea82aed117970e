"""A replica that gets all data of its master again keeps its IDs, so a copy sees no restart. While it loads
them, INFO is answered, and lists only the databases that are there so far."""

from quoit.copying import copier
from quoit.copying.store import Store


class Loading(Store):
    is_loading = True

    def ask(self, db, commands):
        sections = {
            "persistence": f"loading:{int(self.is_loading)}",
            "keyspace": "db0:keys=1" if self.is_loading else "db0:keys=3\r\ndb5:keys=1",
        }
        return [sections[section].encode() for _, section in commands]


def test_a_pass_does_not_leave_out_the_databases_that_are_not_loaded_yet(monkeypatch):
    source = Loading("redis://127.0.0.1:1", "source")
    monkeypatch.setattr(copier.time, "sleep", lambda _: setattr(source, "is_loading", False))
    assert copier.patiently(source.sizes) == {0: 3, 5: 1}
