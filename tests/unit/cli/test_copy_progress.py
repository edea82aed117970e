"""What `quoit copy` says while it follows its source."""

from types import SimpleNamespace

import pytest

from quoit.cli.copy import _Operator


def test_the_copy_says_why_it_is_not_idle_although_it_writes_nothing(monkeypatch, capsys):
    operator = _Operator(30, as_json=False)

    def said_at(now_s, is_in_use):
        monkeypatch.setattr("quoit.cli.copy.time", SimpleNamespace(monotonic=lambda: now_s))
        assert not operator.cuts_over(0, 0, is_in_use=is_in_use)
        return capsys.readouterr().err

    said_at(0, False)
    said_at(5, True)
    assert "clients still write" in said_at(10, False)
    assert said_at(20, False).endswith("0 waiting\n")


@pytest.mark.parametrize("idle_s", [None, 30.0])
def test_the_copy_says_if_it_will_finish_without_a_signal(idle_s, capsys):
    _Operator(idle_s, as_json=False).cuts_over(0, 0)
    said = capsys.readouterr().err
    assert "kill -USR1" in said
    assert ("finishes by itself after 30 s without a change" in said) is (idle_s is not None)
