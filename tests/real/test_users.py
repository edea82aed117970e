"""`quoit user`, log-ins with a real thread, and the rights at the admin port."""

import json
from pathlib import Path

import pytest
import redis

import quoit
from quoit.cli.admin_client import AdminError, ask
from quoit.cli.main import dispatch
from tests.real.nodes import PATIENCE_S, Cluster, log_of, port_of

pytestmark = [pytest.mark.real, pytest.mark.slow]


def test_users_from_the_first_one_to_a_forgotten_password(tmp_path, capsys, monkeypatch):
    with Cluster(tmp_path).started(1) as cluster:
        (node,) = cluster.nodes
        monkeypatch.setenv("QUOIT_URL", f"redis://127.0.0.1:1,{node['resp']}")

        def user(*words):
            assert dispatch(["user", *words, "--json"]) == 0, capsys.readouterr()
            return json.loads(capsys.readouterr().out)["data"]

        def log_in(name, password):
            monkeypatch.setenv("QUOIT_USER", name)
            monkeypatch.setenv("QUOIT_PASSWORD", password)

        old = user("add", "shop", "--keys", "shop:*")["password"]
        assert dispatch(["user", "add", "shop"]) == 5
        shop = quoit.connect(f"redis://shop:{old}@{node['resp']}")
        assert shop.set("shop:a", 1)
        for forbidden in (lambda: shop.get("bank:a"), shop.flushall, shop.acl_list):
            with pytest.raises(redis.exceptions.NoPermissionError):
                forbidden()
        new = user("password", "shop")["password"]
        assert user("password", "shop", "--drop-old")["removed"] == 1
        with pytest.raises(redis.AuthenticationError):
            redis.Redis(port=port_of(node), username="shop", password=old, retry=None).ping()

        assert ask(node["admin"], "/v1/status", timeout_s=PATIENCE_S)
        root = user("password", "default", "--data-dir", node["data"])["password"]
        with pytest.raises(PermissionError):
            ask(node["admin"], "/v1/status", timeout_s=PATIENCE_S)
        log_in("shop", new)
        assert ask(node["admin"], "/v1/status", timeout_s=PATIENCE_S)
        for path, body in (("/v1/settings", {}), ("/v1/shards/0/split", {}), ("/v1/audit", None)):
            with pytest.raises(AdminError, match=r"\+quoit\|"):
                ask(node["admin"], path, body, PATIENCE_S)
        assert dispatch(["user", "rm", "shop"]) == 7
        log_in("default", root)
        assert ask(node["admin"], "/v1/settings", {"split": False}, PATIENCE_S)["split"] is False
        user("rm", "shop")
        assert [one["name"] for one in user("ls")] == ["default"]
        with redis.Redis(port=port_of(node), password=root) as admin:
            admin.flushall()
        cluster.stop_all()

        files = [path for path in Path(node["data"]).rglob("*") if path.is_file()]
        audit = b"".join(path.read_bytes() for path in files if path.parent.name == "audit")
        events = {(one["what"], one["by"]) for one in map(json.loads, audit.splitlines())}
        assert events >= {
            ("acl.setuser", "default"), ("acl.deluser", "default"), ("denied", "shop"),
            ("login.failed", "shop"), ("flushall", "default"), ("admin.answered", "default"),
        }  # fmt: skip
        for data in (log_of(node).encode(), *(path.read_bytes() for path in files)):
            assert not any(password.encode() in data for password in (old, new, root))
