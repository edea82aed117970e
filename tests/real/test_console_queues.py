"""What `/v1/queues` does with odd, many and forbidden keys. tests/compat has the real libraries."""

import pickle
import zlib

import msgspec
import pytest

from tests.real.console import Browser
from tests.real.nodes import Cluster, client_at, port_of

pytestmark = [pytest.mark.real, pytest.mark.slow]


def arq_result(success, result, kwargs):
    """What arq stores after a job of the queue `mail`."""
    ms = 1_798_720_000_000
    job = {"t": 1, "f": "send", "a": (), "k": kwargs, "et": ms, "s": success, "r": result}
    return pickle.dumps(job | {"st": ms, "ft": ms, "q": "mail", "id": "job"}, 4)


def test_queues_are_read_within_bounds_and_rights(tmp_path):
    with Cluster(tmp_path).started(1) as cluster, client_at(port_of(cluster.nodes[0])) as db:
        browser = Browser(cluster.nodes[0]["admin"])
        assert browser.get("/v1/queues") == {"queues": [], "complete": True}
        db.sadd("rq:queues", "rq:queue:mail", "rq:queue:odd", "other")
        db.rpush("rq:queue:mail", "a", "b")
        db.hset("rq:job:a", "enqueued_at", b"\xff")
        db.set("rq:queue:odd", "no list")
        db.sadd("_kombu.binding.celery", "celery\x06\x16\x06\x16celery")
        db.hset("unacked", mapping={"a": "[", "b": b"\xff", "c": '[{"headers":{}},"","celery"]'})
        db.zadd("arq:queue", {"a": "-inf", "b": "inf"})
        found = browser.get("/v1/queues")
        assert [(one["name"], one["waiting"], one["running"]) for one in found["queues"]] == [
            ("celery", 0, 1), ("mail", 2, 0), ("odd", None, 0), ("arq:queue", 1, 0),
        ]  # fmt: skip
        assert found["complete"]

        db.mset({f"celery-task-meta-{number}": '{"status": "FAILURE"}' for number in range(600)})
        found = browser.get("/v1/queues")
        assert (found["queues"][0]["failed"], found["complete"]) == (500, False)

        db.execute_command("ACL SETUSER mail on nopass +@all ~rq:queue*")
        assert browser.log_in("mail", "") == 200
        mail, _ = browser.get("/v1/queues")["queues"]
        assert (mail["waiting"], mail["failed"]) == (2, None)
        assert db.acl_log() == []


def test_the_id_of_a_queue_opens_a_key_with_its_jobs(tmp_path):
    long = b"l" * 2000
    with Cluster(tmp_path).started(1) as cluster, client_at(port_of(cluster.nodes[0])) as db:
        browser = Browser(cluster.nodes[0]["admin"])
        for name in (b"\xff", long, b"urgent", b"idle"):
            db.sadd("_kombu.binding.celery", b"%b\x06\x16\x06\x16%b" % (name, name))
        db.sadd("rq:queues", b"rq:queue:\xff", "rq:queue:idle")
        for key in (b"\xff", long, b"urgent\x06\x163", b"rq:queue:\xff"):
            db.rpush(key, "job")
        db.zadd(b"arq:queue\xff", {"job": "inf"})
        db.set("arq:result:a", arq_result(True, None, {}))
        queues = browser.get("/v1/queues")["queues"]
        assert [one["name"] for one in queues if not one["id"]] == ["idle", "idle", "mail"]
        values = [browser.get(f"/v1/keys/{one['id']}") for one in queues if one["id"]]
        assert [one["count"] for one in values] == [1] * 5


def test_a_result_with_many_false_beginnings_counts_for_its_queue(tmp_path):
    """A search that began again at each of them stopped the node for seconds."""
    result = arq_result(False, b"\x8c\x01q\x94\x8c" * 300, {})
    with Cluster(tmp_path).started(1) as cluster, client_at(port_of(cluster.nodes[0])) as db:
        db.set("arq:result:a", result)
        (queue,) = Browser(cluster.nodes[0]["admin"]).get("/v1/queues")["queues"]
        assert (queue["name"], queue["failed"]) == ("mail", 1)


def test_celery_tasks_of_every_priority_count_unless_their_keys_are_unknown(tmp_path):
    """Celery writes these keys with the options `priority_steps`, `sep` and `global_keyprefix`."""
    cases = [
        ("", "\x06\x16", [("mail", 10, 1)], True),
        ("", ":", [("mail", 10, 1)], True),
        ("", "::", [], False),
        ("", "|", [], False),
        ("shop:", "\x06\x16", [], True),
    ]
    with Cluster(tmp_path).started(1) as cluster, client_at(port_of(cluster.nodes[0])) as db:
        browser = Browser(cluster.nodes[0]["admin"])
        for prefix, sep, queues, complete in cases:
            db.flushdb()
            db.sadd(f"{prefix}_kombu.binding.tasks", sep.join(["route", "", "mail"]))
            db.hset(f"{prefix}unacked", "a", '[{"headers":{}},"tasks","route"]')
            for key in ("mail", *(f"mail{sep}{priority}" for priority in range(1, 10))):
                db.rpush(prefix + key, "task")
            found = browser.get("/v1/queues")
            assert [(q["name"], q["waiting"], q["running"]) for q in found["queues"]] == queues
            assert found["complete"] == complete


def test_rq_jobs_that_wait_for_other_jobs_are_not_counted(tmp_path):
    """console.md states this limit."""
    with Cluster(tmp_path).started(1) as cluster, client_at(port_of(cluster.nodes[0])) as db:
        db.sadd("rq:queues", "rq:queue:mail")
        db.zadd("rq:deferred:mail", {"a": "inf"})
        (queue,) = Browser(cluster.nodes[0]["admin"]).get("/v1/queues")["queues"]
        assert {queue[name] for name in ("waiting", "running", "scheduled", "failed")} == {0}


def test_rq_jobs_behind_a_rate_limit_or_another_prefix_are_not_counted(tmp_path):
    """console.md states these limits."""
    with Cluster(tmp_path).started(1) as cluster, client_at(port_of(cluster.nodes[0])) as db:
        db.sadd("rq:queues", "rq:queue:mail")
        db.sadd("rq:rl-keys", "api")
        db.zadd("rq:rl:api:rate_limited", {"a": 1})
        db.hset("rq:job:a", "origin", "mail")
        db.sadd("shop:queues", "shop:queue:orders")
        db.rpush("shop:queue:orders", "b")
        (queue,) = Browser(cluster.nodes[0]["admin"]).get("/v1/queues")["queues"]
        assert (queue["name"], queue["waiting"], queue["scheduled"]) == ("mail", 0, 0)


def test_an_rq_worker_whose_key_has_expired_is_not_counted(tmp_path):
    """A killed worker stays in its queue's set until another one cleans up."""
    with Cluster(tmp_path).started(1) as cluster, client_at(port_of(cluster.nodes[0])) as db:
        db.sadd("rq:queues", "rq:queue:mail")
        db.sadd("rq:workers:mail", "rq:worker:live", "rq:worker:killed")
        db.hset("rq:worker:live", "state", "idle")
        db.zadd("rq:wip:mail", {"abandoned": 1})
        browser = Browser(cluster.nodes[0]["admin"])
        (queue,) = browser.get("/v1/queues")["queues"]
        assert (queue["workers"], queue["running"]) == (1, 1)

        db.execute_command("ACL SETUSER mail on nopass +@all ~rq:queue* ~rq:workers:*")
        assert browser.log_in("mail", "") == 200
        assert browser.get("/v1/queues")["queues"][0]["workers"] == 2
        assert db.acl_log() == []


def test_an_rq_job_that_was_fetched_but_not_begun_is_not_counted(tmp_path):
    """console.md states this limit. A job that begins is briefly in this list and among the running ones."""
    with Cluster(tmp_path).started(1) as cluster, client_at(port_of(cluster.nodes[0])) as db:
        db.sadd("rq:queues", "rq:queue:mail")
        db.rpush("rq:queue:mail:intermediate", "a")
        (queue,) = Browser(cluster.nodes[0]["admin"]).get("/v1/queues")["queues"]
        assert {queue[name] for name in ("waiting", "running", "scheduled", "failed")} == {0}


def test_failures_of_celery_count_for_their_queue_or_are_unknown_in_any_format(tmp_path):
    """Celery writes these with `result_extended`, `result_serializer` and `result_compression`."""
    names = ("celery", "mail", "z" * 40)
    with Cluster(tmp_path).started(1) as cluster, client_at(port_of(cluster.nodes[0])) as db:
        browser = Browser(cluster.nodes[0]["admin"])

        def failures(encode):
            for name, status in zip(names, ("SUCCESS", "FAILURE", "FAILURE"), strict=True):
                db.sadd("_kombu.binding.celery", f"{name}\x06\x16\x06\x16{name}")
                db.set(f"celery-task-meta-{name}", encode({"status": status, "queue": name}))
            found = browser.get("/v1/queues")
            return [queue["failed"] for queue in found["queues"]], found["complete"]

        for encode in (msgspec.json.encode, pickle.dumps, msgspec.msgpack.encode):
            assert failures(encode) == ([0, 1, 1], True)
        assert failures(lambda one: zlib.compress(msgspec.json.encode(one))) == ([None] * 3, False)


def test_celery_tasks_count_by_their_routing_key_or_the_figures_are_incomplete(tmp_path):
    """What a result calls its queue is the routing key, and Celery's JSON escapes all but ASCII."""
    with Cluster(tmp_path).started(1) as cluster, client_at(port_of(cluster.nodes[0])) as db:
        browser = Browser(cluster.nodes[0]["admin"])

        def failures():
            found = browser.get("/v1/queues")
            return {q["name"]: q["failed"] for q in found["queues"] if q["failed"]}, found[
                "complete"
            ]

        routes = {"celery": "celery", "büro": "büro", "media.video": "videos", "feed.#": "feeds"}
        for key, name in routes.items():
            db.sadd("_kombu.binding.tasks", f"{key}\x06\x16\x06\x16{name}")
        db.hset("unacked", "a", '[{"headers":{}},"tasks","feed.import"]')
        assert failures() == ({}, False)
        db.delete("unacked")
        for key, counts in {
            r"b\u00fcro": {"büro": 1}, "media.video": {"videos": 1}, "feed.import": {}, r"\ud800": {},
        }.items():  # fmt: skip
            db.set("celery-task-meta-a", f'{{"status": "FAILURE", "queue": "{key}"}}')
            assert failures() == (counts, bool(counts))
        db.sadd("_kombu.binding.tasks", "media.video\x06\x16\x06\x16archive")
        db.set("celery-task-meta-a", '{"status": "FAILURE", "queue": "media.video"}')
        assert failures() == ({}, False)


def test_a_result_of_arq_counts_whatever_names_its_job_uses(tmp_path):
    """Pickle writes a string once, and then refers to it with one byte, or with four after 256 objects."""
    many = [str(number) for number in range(300)]
    with Cluster(tmp_path).started(1) as cluster, client_at(port_of(cluster.nodes[0])) as db:
        browser = Browser(cluster.nodes[0]["admin"])
        for success in (True, False):
            for kwargs, result in [
                ({}, {"id": 5}), ({}, KeyError("id")), ({}, [many, "id", "q"]),
                ({"s": False}, 1), ({"q": "tea", "r": 1}, {"q": "tea", "id": "b"}),
            ]:  # fmt: skip
                db.set("arq:result:a", arq_result(success, result, kwargs))
                found = browser.get("/v1/queues")
                assert [(q["name"], q["failed"]) for q in found["queues"]] == [
                    ("mail", not success)
                ]
                assert found["complete"]
        db.set("arq:result:a", arq_result(False, "e" * 3000, {"text": "t" * 3000}))
        assert not browser.get("/v1/queues")["complete"]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("node")).started(1) as cluster:
        yield cluster.nodes[0]


@pytest.fixture
def db(node):
    with client_at(port_of(node)) as client:
        client.flushall()
        yield client


def figures(node, column):
    """One figure of each queue, and whether the figures are complete."""
    found = Browser(node["admin"]).get("/v1/queues")
    return {queue["name"]: queue[column] for queue in found["queues"]}, found["complete"]


@pytest.mark.parametrize("jobs", [1, 600])
def test_jobs_of_arq_in_a_queue_that_nothing_names_make_the_figures_incomplete(node, db, jobs):
    db.mset({f"arq:job:{job}": "job" for job in ("due", "later", "busy", *range(jobs))})
    db.zadd("arq:queue", {"due": 1, "later": "inf", "busy": 1})
    db.set("arq:in-progress:busy", 1)
    db.zadd("mail", dict.fromkeys(range(jobs), 1))
    assert figures(node, "waiting") == ({"arq:queue": 1}, False)
    db.set("mail:health-check", "Dec-31 j_ongoing=0")
    assert figures(node, "waiting") == ({"arq:queue": 1, "mail": jobs}, True)


def test_a_result_of_arq_counts_wherever_pickle_begins_a_new_frame(node, db):
    sizes = range(65_380, 65_560)
    for size in sizes:
        db.set(f"arq:result:{size}", arq_result(size % 2 == 0, "error", {"text": "t" * size}))
    assert figures(node, "failed") == ({"mail": len(sizes) // 2}, True)


def test_failed_jobs_of_rq_count_only_until_they_expire(node, db):
    db.sadd("rq:queues", "rq:queue:mail")
    db.zadd("rq:failed:mail", {"expired": 1, "kept": 1e12, "for ever": -1})
    assert figures(node, "failed") == ({"mail": 2}, True)


def test_a_fetched_task_of_celery_does_not_count_for_another_queue_with_its_routing_key(node, db):
    for name in ("audit", "mail", "stock"):
        db.sadd("_kombu.binding.shop", f"order\x06\x16^order$\x06\x16{name}")
    db.hset("unacked", "a", '[{"headers":{}},"","mail"]')
    assert figures(node, "running") == ({"audit": 0, "mail": 1, "stock": 0}, True)
    db.hset("unacked", "b", '[{"headers":{}},"shop","order"]')
    assert figures(node, "running") == ({"audit": 0, "mail": 1, "stock": 0}, False)


def test_other_keys_and_serializers_of_celery_and_arq_are_not_understood(node, db):
    """console.md states these limits of `unacked_key`, `health_check_key` and `job_serializer`."""
    db.sadd("_kombu.binding.celery", "celery\x06\x16\x06\x16celery")
    db.hset("shop:unacked", "a", '[{"headers":{}},"","celery"]')
    db.set("shop:health-check", "Dec-31 j_ongoing=0")
    assert figures(node, "running") == ({"celery": 0, "shop": 0}, True)
    db.set("arq:result:a", msgspec.msgpack.encode({"s": False, "q": "shop"}))
    assert figures(node, "failed") == ({"celery": None, "shop": 0}, False)


def test_a_result_of_arq_that_contains_the_name_of_its_queue_is_left_out(node, db):
    """console.md states this limit."""
    db.set("arq:result:a", arq_result(False, KeyError("mail"), {}))
    assert figures(node, "failed") == ({}, False)


def seen_with(node, db, patterns):
    """The only queue as a user with these key patterns sees it, and whether its figures are complete."""
    db.execute_command(f"ACL SETUSER watch reset on nopass +quoit|read +@read {patterns}")
    browser = Browser(node["admin"])
    assert browser.log_in("watch", "") == 200
    found = browser.get("/v1/queues")
    (queue,) = found["queues"]
    return queue["waiting"], queue["running"], queue["failed"], found["complete"]


def test_figures_of_arq_from_hidden_keys_are_unknown_and_not_0(node, db):
    db.set("mail:health-check", "Dec-31 j_ongoing=1")
    assert seen_with(node, db, "~mail* ~arq:*") == (0, 0, 0, True)
    db.zadd("mail", {"due": 1, "my-busy": 1})
    db.mset({"arq:in-progress:my-busy": 1, "arq:result:my-a": arq_result(False, "error", {})})
    assert seen_with(node, db, "~mail* ~arq:*:my-*") == (1, 1, 1, True)
    assert seen_with(node, db, "~mail* ~arq:in-progress:*") == (1, 1, None, True)
    assert seen_with(node, db, "~mail* ~arq:result:*") == (2, None, 1, True)


def test_hidden_priorities_of_celery_make_the_figures_incomplete(node, db):
    db.sadd("_kombu.binding.celery", "celery\x06\x16\x06\x16celery")
    db.rpush("celery\x06\x163", "task")
    assert seen_with(node, db, "~_kombu* ~celery*") == (1, None, None, True)
    assert seen_with(node, db, "~_kombu* ~celery") == (0, None, None, False)


@pytest.mark.parametrize(
    "own, index", [("~celery*", "~_kombu.binding.*"), ("~rq:*:mail", "~rq:queues")]
)
def test_a_queue_is_left_out_if_the_key_that_lists_it_is_hidden(node, db, own, index):
    """console.md states this limit."""
    db.sadd("_kombu.binding.celery", "celery\x06\x16\x06\x16celery")
    db.sadd("rq:queues", "rq:queue:mail")
    for key in ("celery", "rq:queue:mail"):
        db.rpush(key, "task")
    assert seen_with(node, db, f"{own} {index}")[0] == 1
    db.execute_command(f"ACL SETUSER watch resetkeys {own}")
    browser = Browser(node["admin"])
    assert browser.log_in("watch", "") == 200
    assert browser.get("/v1/queues") == {"queues": [], "complete": True}
