"""`file:.` beside `file:./data`: one store would have its files among those of the other."""

import pytest

import quoit
from quoit.cli.main import dispatch
from quoit.client.errors import DirectoryUnusable
from quoit.storage.log_format import segment_name

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("right", "wrong"), [("shop/data", "shop"), ("shop", "shop/data"), ("shop", "shop/log")]
)
def test_a_new_store_does_not_mix_its_files_with_those_of_another(tmp_path, right, wrong):
    with quoit.connect(f"file:{tmp_path / right}") as db:
        db.set("order", "tea")
        mistaken = quoit.connect(f"file:{tmp_path / wrong}")
        with mistaken, pytest.raises(DirectoryUnusable, match=f"store {tmp_path / right}"):
            mistaken.get("order")
        assert db.get("order") == b"tea"
    assert not (tmp_path / wrong / "node.json").exists()


@pytest.mark.parametrize(
    ("store", "file"),
    [
        ("shop/data", "shop/nodes.json"),
        ("shop/data", "shop/node.json"),
        ("shop", "shop/data/nodes.json"),
    ],
)
def test_a_file_of_the_program_is_not_taken_for_a_store(tmp_path, store, file):
    own = tmp_path / file
    own.parent.mkdir(parents=True)
    own.write_text('{"cluster_id": "staging"}')
    with quoit.connect(f"file:{tmp_path / store}") as db:
        assert db.incr("orders") == 1
    assert own.read_text() == '{"cluster_id": "staging"}'


@pytest.mark.parametrize(
    ("right", "wrong"), [("shop/data", "shop"), ("shop", "shop/data"), ("shop", "shop/log")]
)
def test_a_refused_store_is_not_announced_and_leaves_no_files(tmp_path, capsys, right, wrong):
    for name in ("node.json", "data/CURRENT", f"log/{segment_name(1)}"):
        (tmp_path / right / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / right / name).touch()
    before = set(tmp_path.rglob("*"))
    assert dispatch(["kv", "get", "order", "--url", f"file:{tmp_path / wrong}"]) != 0
    said = capsys.readouterr().err
    assert "would mix its files" in said
    assert set(tmp_path.rglob("*")) == before
    assert "creating an empty one" not in said
