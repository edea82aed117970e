"""Who sees what."""

import pytest

from tests.real.nodes import Cluster, client_at, port_of

pytestmark = [pytest.mark.long, pytest.mark.real]


def test_a_user_sees_and_does_only_what_its_rules_allow(window, tmp_path):
    page = window.page

    def log_in(user, password):
        page.get_by_label("User").fill(user)
        page.get_by_label("Password").fill(password)
        window.press("Enter")

    with Cluster(tmp_path).started(1) as cluster, client_at(port_of(cluster.nodes[0])) as db:
        db.mset({"shop:1": 1, "secret": 2})
        for rules in ("watch on >pw +quoit|read", "shop on >pw ~shop:* +@read +quoit|read",
                      "app on >pw ~* +get", "default resetpass >root"):  # fmt: skip
            db.execute_command("ACL", "SETUSER", *rules.split())
        window.open(cluster.nodes[0], "settings")
        log_in("watch", "wrong")
        window.says("password is wrong", "[role=alert]")
        window.inspect("log-in")

        log_in("watch", "pw")
        window.says("replication_factor", "th")
        assert page.get_by_role("button", name="Change").count() == 0
        assert "Data" not in page.inner_text("nav")
        window.button("Log out watch").click()

        log_in("shop", "pw")
        page.get_by_role("link", name="Data").click()
        assert "secret" not in window.says("shop:1", ".keys")
        window.button("Log out shop").click()

        log_in("app", "pw")
        window.says("app may not see the cluster")
        page.route("**/v1/session", lambda route: route.abort(), times=1)
        window.button("Log out").click()
        window.says("may still be logged in", ".note")
        window.says("app may not see the cluster")
        window.says("may still be logged in", ".note")
        window.button("Log out").click()
        window.says("Log in")
        page.reload()
        log_in("default", "root")
        window.says("secret", ".keys")
