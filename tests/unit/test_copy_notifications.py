"""What a copy does to the source's setting `notify-keyspace-events`."""

from contextlib import closing

import pytest

from quoit.copying.errors import Unreachable
from quoit.copying.ledger import Ledger
from quoit.copying.notifications import SETTING, Notifications

REDIS_6 = "g$lshzxet"
REDIS_7 = "g$lshzxetd"


class Source:
    """Shows its setting as Redis does up to 7.0. `classes` are the flags that A stands for."""

    is_quoit = False
    db = None

    def __init__(self, classes, setting):
        self.classes = classes
        self.flags = set(setting)

    def call(self, db, *words):
        if words[1] == "SET":
            self.flags = set(words[3].replace("A", self.classes))
            return b"OK"
        kinds = "".join(one for one in self.classes + "n" if one in self.flags)
        shown = "A" if self.flags >= set(self.classes) else kinds
        return [SETTING, (shown + "".join(one for one in "KE" if one in self.flags)).encode()]

    def ask(self, db, commands):
        return [self.call(db, *words) for words in commands]


@pytest.fixture
def ledger(tmp_path):
    ledger = Ledger(tmp_path, "job")
    yield ledger
    ledger.close(remove=True)


def following(source, ledger):
    notifications = Notifications(source, lambda db, key: True, ledger)
    notifications._switch_on()
    assert source.flags >= set("K" + REDIS_6)
    return closing(notifications)


@pytest.mark.parametrize(
    ("classes", "setting"), [(REDIS_6, ""), (REDIS_6, "Ex"), (REDIS_7, "Ex"), (REDIS_7, "Edn")]
)
def test_the_setting_is_put_back_even_if_the_source_shows_it_as_a(classes, setting, ledger):
    source = Source(classes, setting)
    with following(source, ledger):
        pass
    assert source.flags == set(setting)


def test_a_setting_that_somebody_has_changed_during_the_copy_stays(ledger):
    source = Source(REDIS_7, "")
    with following(source, ledger):
        source.call(0, "CONFIG", "SET", SETTING, "KA")
    assert source.flags == set("K" + REDIS_7)


def test_a_program_that_only_adds_flags_of_the_copy_loses_them_at_its_end(ledger):
    """The manual states this limit: such a change leaves no trace."""
    source = Source(REDIS_7, "")
    with following(source, ledger):
        shown = source.call(0, "CONFIG", "GET", SETTING)[1].decode()
        source.call(0, "CONFIG", "SET", SETTING, shown + "Kx")
    assert source.flags == set()


class Node(Source):
    """A node of a cluster. After a start it shows no flags until it has heard from its peers, without which
    it cannot answer a command on keys."""

    is_quoit = True
    has_heard = True

    def call(self, db, *words):
        if words[0] != "CONFIG":
            self.has_heard = True
            return 0
        self.has_heard = self.has_heard or words[1] == "SET"
        return super().call(db, *words) if self.has_heard else [SETTING, b""]


@pytest.mark.parametrize("setting", ["Ex", "KE" + REDIS_7])
def test_a_node_that_restarts_during_the_copy_does_not_cost_the_cluster_its_flags(setting, ledger):
    source = Node(REDIS_7, setting)
    with following(source, ledger) as notifications:
        source.has_heard = False
        notifications._switch_on()
        assert source.flags >= set(setting)
    assert source.flags == set(setting)


def test_the_setting_is_put_back_through_a_node_that_has_just_started(ledger):
    source = Node(REDIS_7, "Ex")
    with following(source, ledger):
        source.has_heard = False
    assert source.flags == set("Ex")


class Breaking(Source):
    """Loses the replies to a pipeline that changes the setting, if `breaks` is set."""

    breaks = False

    def ask(self, db, commands):
        replies = super().ask(db, commands)
        if self.breaks and commands[0][1] == "SET":
            self.breaks = False
            raise Unreachable("the connection has broken")
        return replies


def test_a_lost_reply_to_config_set_does_not_hide_that_changes_were_missed(ledger):
    source = Breaking(REDIS_7, "")
    with following(source, ledger) as notifications:
        notifications._opened()
        assert (notifications.take(), notifications.take()) == (None, {})
        source.flags, source.breaks, notifications._check_s = set(), True, 0.0
        with pytest.raises(Unreachable):
            notifications.take()
        assert notifications.take() is None


@pytest.mark.parametrize(("classes", "setting"), [(REDIS_6, "Ex"), (REDIS_7, "Edn")])
def test_a_lost_reply_to_config_set_leaves_the_flags_on_if_the_source_shows_others(
    classes, setting, ledger
):
    """The manual states this limit: the copy cannot tell these flags from somebody else's choice."""
    source = Breaking(classes, setting)
    source.breaks = True
    with pytest.raises(Unreachable):
        following(source, ledger)
    with following(source, ledger):
        pass
    assert source.flags == set(setting + "K" + REDIS_6)
