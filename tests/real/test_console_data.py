"""Log-ins of browsers, and keys and values at the admin port of a real node."""

import base64
import socket

import pytest

from quoit.base.slots import home_slot
from tests.real.console import Browser, path_of
from tests.real.nodes import PATIENCE_S, Cluster, client_at, log_of, port_of

pytestmark = pytest.mark.real


class Protected(Cluster):
    """The Redis port has a password, and the admin port is open."""

    def command(self, node):
        return [*super().command(node), "--password", "root"]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Protected(tmp_path_factory.mktemp("console")).started(1, shards=2) as cluster:
        yield cluster.nodes[0]


@pytest.fixture
def db(node):
    with client_at(port_of(node), password="root") as client:
        client.flushall()
        yield client


@pytest.fixture
def root(node):
    browser = Browser(node["admin"])
    assert browser.log_in("default", "root") == 200
    return browser


def as_shop(node, db, rules="~shop:* +@all -@admin"):
    db.execute_command("ACL", "SETUSER", "shop", "reset", "on", ">pw", *rules.split())
    browser = Browser(node["admin"])
    assert browser.log_in("shop", "pw") == 200
    return browser


def parts(browser, key, query=""):
    found = [browser.get(f"{path_of(key)}?{query}")]
    while found[-1]["next"] is not None:
        found.append(browser.get(f"{path_of(key)}?{query}&offset={found[-1]['next']}"))
    return found


@pytest.mark.slow
def test_an_open_port_does_not_give_away_protected_data(node, db):
    db.set("a", "secret")
    browser = Browser(node["admin"])
    may = {"read": True, "operate": True, "admin": True, "keys": False}
    assert browser.get("/v1/session") == {"user": None, "may": may, "demo": False}
    for path in ("/v1/keys", path_of(b"a"), "/v1/queues"):
        assert browser.status(path) == 401
        assert browser.status(path, Authorization="Bearer wrong") == 401
    assert browser.send("GET", path_of(b"a"), Authorization="Bearer root")[1]["text"] == "secret"
    assert browser.log_in("default", "wrong") == 401
    assert not browser.cookies
    assert db.acl_log(1)[0]["reason"] == "auth"


def test_a_log_out_ends_the_session_and_not_only_the_cookie(root):
    kept = dict(root.cookies)
    assert "HttpOnly" in root.headers["Set-Cookie"]
    assert "SameSite=Strict" in root.headers["Set-Cookie"]
    assert root.status("/v1/keys") == 200
    root.sure("DELETE", "/v1/session")
    root.cookies = kept
    assert root.status("/v1/keys") == 401


@pytest.mark.slow
@pytest.mark.parametrize(
    "changes", [["DELUSER shop"], ["SETUSER shop off", "SETUSER shop on"], ["SETUSER shop >new"]]
)
def test_a_session_ends_with_its_user_or_password(node, db, root, changes):
    shop = as_shop(node, db)
    for change in changes:
        db.execute_command("ACL", *change.split())
    assert shop.status("/v1/keys") == 401
    assert root.status("/v1/keys") == 200


def begin_post(browser, path, length):
    """A connection on which the node has read the headers of a request, and waits for its body."""
    host, port = browser.address.split(":")
    connection = socket.create_connection((host, int(port)), PATIENCE_S)
    cookies = "; ".join(map("=".join, browser.cookies.items()))
    connection.sendall(
        f"POST {path} HTTP/1.1\r\nHost: {browser.address}\r\nCookie: {cookies}\r\nQuoit-Console: 1\r\n"
        f"Content-Type: application/json\r\nContent-Length: {length}\r\nExpect: 100-continue\r\n\r\n".encode()
    )
    assert connection.recv(100) == b"HTTP/1.1 100 Continue\r\n\r\n"
    return connection


def status_after(connection, body):
    connection.sendall(body)
    return int(connection.recv(100).split()[1])


@pytest.mark.slow
@pytest.mark.parametrize(("change", "status"), [("+get", 201), ("-quoit|admin", 403)])
def test_rights_count_when_the_body_of_a_request_has_come(node, db, change, status):
    with begin_post(as_shop(node, db, "+quoit|admin"), "/v1/tokens", 2) as connection:
        db.execute_command("ACL", "SETUSER", "shop", change)
        assert status_after(connection, b"{}") == status


@pytest.mark.parametrize(
    ("path", "body"),
    [("/v1/session", b'{"password": "\xe4"}'), ("/v1/settings", b'{"split":' + b"[" * 60_000)],
    ids=["not UTF-8", "too deep"],
)
def test_a_body_that_cannot_be_decoded_is_a_bad_request(root, path, body):
    with begin_post(root, path, len(body)) as connection:
        assert status_after(connection, body) == 400


def test_a_stranger_with_broken_bodies_writes_nothing_to_the_log(node):
    stranger = Browser(node["admin"])
    with begin_post(stranger, "/v1/session", 2) as connection:
        connection.shutdown(socket.SHUT_WR)
        connection.recv(100)
    assert stranger.send("POST", "/v1/session", {}, Content_Encoding="gzip")[0] == 400
    assert stranger.status("/livez") == 200
    assert "Traceback" not in log_of(node)


@pytest.mark.parametrize("number", [2**64, -(2**63) - 1])
@pytest.mark.parametrize(
    ("path", "field"), [("/v1/shards/0/split", "at"), ("/v1/settings", "split_bytes")]
)
def test_a_number_that_the_record_cannot_hold_is_a_bad_request(root, path, field, number):
    root.sure("POST", "/v1/tokens", {})  # This waits until the record can be changed.
    assert root.send("POST", path, {field: number})[0] == 400


def test_a_node_with_too_many_clients_is_busy(db, root):
    (before,) = db.config_get("maxclients").values()
    db.config_set("maxclients", 1)
    try:
        status, answer = root.send("GET", "/v1/keys")
    finally:
        db.config_set("maxclients", before)
    assert (status, answer["error"]["code"]) == (503, "BUSY")


@pytest.mark.slow
def test_long_keys_end_a_page_early(db, root):
    db.mset({b"{a}%d" % number + b"k" * 12_000: 1 for number in range(300)})
    page = root.get("/v1/keys?count=1000")
    assert len(page["keys"]) < 300
    assert page["cursor"]


@pytest.mark.slow
def test_a_user_has_its_present_rights_and_learns_nothing_of_other_keys(node, db):
    db.mset({"shop:a": 1, "bank:a": 2})
    shop = as_shop(node, db)
    assert [one["key"] for one in shop.get("/v1/keys")["keys"]] == ["shop:a"]
    there, missing = (shop.send("GET", path_of(key)) for key in (b"bank:a", b"bank:b"))
    assert there == missing
    assert there[0] == 403
    assert shop.send("POST", "/v1/settings", {})[0] == 403
    assert shop.get(path_of(b"shop:a"))["text"] == "1"
    db.execute_command("ACL", "SETUSER", "shop", "-getrange", "-strlen", "-select")
    assert shop.status(path_of(b"shop:a")) == shop.status("/v1/keys?db=1") == 403
    assert shop.get("/v1/keys")["keys"][0]["size"] is None
    db.execute_command("ACL", "SETUSER", "shop", "-scan")
    assert shop.status("/v1/keys") == 403
    assert not shop.get("/v1/session")["may"]["keys"]


@pytest.mark.parametrize(
    "headers",
    [
        {"Quoit_Console": None},
        {"Origin": "http://127.0.0.1:1"},
        {"Origin": "null"},
        {"Sec_Fetch_Site": "same-site"},
    ],
)
def test_only_the_console_changes_something_from_a_browser(node, root, headers):
    for browser in (root, Browser(node["admin"])):
        assert browser.send("POST", "/v1/settings", {}, **headers)[0] == 415
        assert browser.send("POST", "/v1/session", {"password": "root"}, **headers)[0] == 415
        browser.sure("POST", "/v1/settings", {})
    assert root.status("/v1/keys", Sec_Fetch_Site="same-site") == 403


def test_pages_have_every_key_of_a_database_once(node, db, root):
    names = {b"k%d" % number for number in range(300)} | {b"", b"\xff/\0?"}
    db.mset(dict.fromkeys(names, "v"))
    pages = [root.get("/v1/keys?count=40")]
    while pages[-1]["cursor"]:
        pages.append(root.get(f"/v1/keys?count=40&cursor={pages[-1]['cursor']}"))
    found = {one["key"]: one["id"] for page in pages for one in page["keys"]}
    assert {base64.urlsafe_b64decode(one + "==") for one in found.values()} == names
    assert len(pages) > 3
    assert root.get(f"/v1/keys/{found['']}")["text"] == "v"
    with client_at(port_of(node), password="root", db=3) as other:
        other.rpush("jobs", 1, 2)
        other.expire("jobs", 5000)
    (jobs,) = root.get("/v1/keys?db=3&match=j*")["keys"]
    assert (jobs["type"], jobs["count"], 0 < jobs["ttl"] <= 5000) == ("list", 2, True)
    for path in ("?db=99", "?count=0", "?cursor=x", "/a", "/%C3%A4"):
        assert root.status(f"/v1/keys{path}") == 400
    assert root.status(path_of(b"none")) == 404


@pytest.mark.slow
def test_the_parts_of_a_value_make_up_all_of_it(db, root):
    words = [f"w{number:03}" for number in range(150)]
    db.mset({"text": "a€" * 50, "bytes": bytes(range(256))})
    db.rpush("list", *words)
    db.sadd("set", *words)
    db.zadd("zset", dict.fromkeys(words, 1.5))
    db.hset("hash", mapping=dict.fromkeys(words, "v"))
    for number in range(1, 6):
        db.xadd("stream", {"a": "b"}, f"{number}-0")
    assert "".join(one["text"] for one in parts(root, b"text", "size=7")) == "a€" * 50
    assert (
        "".join(one["hex"] for one in parts(root, b"bytes", "size=200")) == bytes(range(256)).hex()
    )

    def rows(key, size=60):
        return [row for one in parts(root, key, f"size={size}") for row in one["rows"]]

    assert rows(b"list") == [[str(place), word] for place, word in enumerate(words)]
    for key, second in ((b"set", ""), (b"zset", "1.5"), (b"hash", "v")):
        assert sorted(rows(key)) == [[word, second] for word in words]
    assert rows(b"stream", 2) == [[f"{number}-0", "a=b"] for number in range(1, 6)]


def test_large_elements_are_cut_and_end_a_part(db, root):
    large = b"x" * 600_000
    db.rpush("list", *[large] * 4)
    db.hset("hash", "f", large)
    db.set("text", large)
    part = root.get(path_of(b"list"))
    assert part["next"] == 2
    assert part["rows"][0][1] == "x" * 1024 + "… (600,000 bytes)"
    assert root.get(path_of(b"hash"))["rows"] == [["f", "… (600,000 bytes)"]]
    assert root.get(path_of(b"text") + "?size=999999999")["next"] == 256 * 1024


def test_a_stream_may_end_with_the_greatest_id(db, root):
    last = f"{2**64 - 1}-{2**64 - 1}"
    db.xadd("stream", {"a": "b"}, last)
    assert [one["rows"] for one in parts(root, b"stream")] == [[[last, "a=b"]]]


def test_all_keys_of_another_database_have_its_home_slot(node, db, root):
    with client_at(port_of(node), password="root", db=1) as other:
        other.mset({"a": 1, "b": 2})
    assert {root.get(f"{path_of(key)}?db=1")["slot"] for key in (b"a", b"b")} == {home_slot(1)}


@pytest.mark.slow
def test_a_read_that_a_pause_holds_does_not_blame_a_shard(db, root):
    db.client_pause(600_000)
    try:
        status, answer = root.send("GET", "/v1/keys")
    finally:
        db.client_unpause()
    assert status == 503
    assert "CLIENT UNPAUSE" in answer["error"]["message"]
