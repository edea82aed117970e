"""A limit of the check REPLY: clock faults add up, but its tolerance is fixed."""

from types import SimpleNamespace

from quoit.sim.checkers.replies import _is_alike

HOUR_MS = 3_600_000


def test_clock_faults_of_over_three_hours_together_cause_a_false_alarm():
    def passes(ahead_ms):
        reply = b":%d\r\n" % (360 * HOUR_MS - ahead_ms)
        request = SimpleNamespace(commands=[[b"PTTL", b"key"]], transaction=False, reply=reply)
        return _is_alike(request, b":%d\r\n" % (360 * HOUR_MS), are_wrong=True)

    assert passes(2 * HOUR_MS)
    assert not passes(3 * HOUR_MS + 60_000)
