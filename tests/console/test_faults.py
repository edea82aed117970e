"""What the console says while nodes fail and replicas move."""

import signal

import pytest

from tests.real.console import Browser
from tests.real.nodes import Cluster, client_at, port_of, sure, until

pytestmark = [pytest.mark.long, pytest.mark.real]

SHOWN_MS = """new MutationObserver(() => {
  if (document.querySelector('h1')) window.shownMs ??= performance.now();
}).observe(document, { childList: true, subtree: true })"""


def test_a_node_dies_and_the_quorum_is_lost_and_comes_back(window, tmp_path):
    page = window.page
    with Cluster(tmp_path).started(3, shards=6) as cluster:
        n1, n2, n3 = cluster.nodes
        window.open(n2)
        window.says("You can lose any one of them", ".head")
        cluster.kill(n1)
        window.says(
            "All 6 shards have a leader.*n1 does not answer. No node can be spared", ".head"
        )
        window.says("no, 6 shards would stop", "td")

        cluster.kill(n2)
        window.says("n2, which serves this page, does not answer", ".banner")
        window.says("^At ")
        window.inspect("silent")
        page.add_init_script(SHOWN_MS)
        page.locator(".banner").get_by_role("link", name="n3").click()
        window.says("as n3 sees it", ".whose")
        print(f"The console of n3 was shown after {page.evaluate('shownMs'):.0f} ms.")
        window.says(
            "No shard has a leader.*n1 and n2 do not answer. No key can be read or written "
            "through n3.*Bring back n1 or n2 with its data",
            ".head",
        )
        window.inspect("no-quorum")
        for view, text in (("shard/0", "Shard 0 has no leader"), ("node/n1", "n1 has been silent"),
                           ("settings", "cannot be changed now")):  # fmt: skip
            window.open(n3, view)
            window.says(text, ".head")

        cluster.revive()
        window.open(n3)
        window.says("You can lose any one of them", ".head")
        window.open(n3, "history")
        page.locator(".events li", has_text="6 of 6 shards have no leader").first.locator(
            "button"
        ).click()
        window.says("^At .*, no shard had a leader")
        window.inspect("past")
        page.wait_for_url("**/#/history?at=*")
        page.reload()
        window.says("^At .*, no shard had a leader")


def test_a_frozen_node_is_noticed_and_the_page_recovers(window, tmp_path):
    with Cluster(tmp_path).started(1) as cluster:
        window.open(cluster.nodes[0])
        window.says(
            "The only shard has a leader.*n1 is the only node. No replica can be spared", ".head"
        )
        window.inspect("one-node")
        cluster.pause(cluster.nodes[0])
        window.says("does not answer", ".banner")
        cluster.signal(cluster.nodes[0], signal.SIGCONT)
        window.says("^The only shard has a leader")


class WriteAll(Cluster):
    def command(self, node):
        return [*super().command(node), "--quorum", "all"]


def test_with_write_all_one_missing_node_stops_only_writes(window, tmp_path):
    with WriteAll(tmp_path).started(3, shards=2, consensus="paxos") as cluster:
        window.open(cluster.nodes[0])
        window.says("writes would stop without any one replica", ".head")
        cluster.kill(cluster.nodes[2])
        window.says("No shard accepts writes.*Most reads go on. Bring back n3", ".head")


def test_replicas_move_and_the_job_is_cancelled_and_one_is_moved_by_hand(window, tmp_path):
    with Cluster(tmp_path).started(3, shards=4) as cluster:
        n1 = cluster.nodes[0]
        with client_at(port_of(n1)) as db:
            for number in range(400):
                sure(lambda number=number: db.set(f"k{number}", bytes(range(256)) * 400))
        api = Browser(n1["admin"])

        def configure(name, value):
            request = api.sure(
                "POST", "/v1/preview", {"action": "set", "name": name, "value": value}
            )["request"]
            api.sure(request["method"], request["path"], request["body"])

        configure(
            "rebalance_bytes_per_s", "65536"
        )  # so slowly that the job runs until it is cancelled
        cluster.launch(cluster.add())
        window.open(n1, "ring")
        window.says("replicas? (is|are) moving")
        window.says("to n4", ".moves")
        window.inspect("moving")
        window.open(n1, "jobs")
        window.says("1 job is running")
        window.inspect("job")
        window.page.get_by_role("button", name="Cancel job").click()
        window.says("quoit job cancel", "dialog")
        window.button("Do it").click()
        window.says("cancelled", ".job")

        configure("rebalance", "off")
        configure("rebalance_bytes_per_s", "33554432")
        window.open(n1, "shards")
        rows = window.page.locator("tbody tr", has_text="whole").filter(has_not_text="n4")
        rows.first.get_by_role("link").first.click()
        window.page.get_by_role("button", name="from n2").click()
        window.says(r"quoit shard move \d n2 n4", "dialog")
        window.button("Do it").click()
        window.says("n4(follower|leader)", "tr")


def test_a_drained_node_is_decommissioned_and_goes_on_after_a_cancelled_job(window, tmp_path):
    with Cluster(tmp_path).started(4, shards=4) as cluster:
        n1 = cluster.nodes[0]
        with client_at(port_of(n1)) as db:
            for number in range(400):
                sure(lambda number=number: db.set(f"k{number}", bytes(range(256)) * 400))
        api = Browser(n1["admin"])

        def decommission():
            action = {"action": "decommission", "node": "n3"}
            until(
                lambda: (
                    "moves from n3"
                    in " ".join(api.sure("POST", "/v1/preview", action)["sentences"])
                )
            )
            window.open(n1, "node/n3")
            window.button("Decommission n3").click()
            window.button("Do it").click()
            window.says("accepted: quoit node decommission", ".note")

        api.sure("POST", "/v1/settings", {"rebalance_bytes_per_s": 65536, "rebalance_moves": 1})
        api.sure("POST", "/v1/nodes/n3/drain", {})
        decommission()
        job = until(lambda: [one for one in api.get("/v1/jobs") if one["node"] == "n3"])[0]
        api.sure("POST", f"/v1/jobs/{job['id']}/cancel", {})
        api.sure("POST", "/v1/settings", {"rebalance_bytes_per_s": 33554432})
        decommission()
        window.says("The cluster has no node n3")


def test_the_banner_of_a_silent_node_gives_the_time_at_which_the_queues_were_read(window, tmp_path):
    page, clock = window.page, ".tape-moment b"
    with Cluster(tmp_path).started(1) as cluster:
        window.open(cluster.nodes[0], "queues")
        window.says("No task queue was found")
        window.press("g", "o")
        window.says("a leader")
        window.says(f"^(?!{page.inner_text(clock)})", clock)
        cluster.kill(cluster.nodes[0])
        banner = window.says("does not answer", ".banner")
        last_heard = page.inner_text(clock)
        assert last_heard in banner

        window.press("g", "q")
        window.says("No task queue was found")
        assert last_heard not in window.says(r"What you see is from \d\d:", ".banner")
