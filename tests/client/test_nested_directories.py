"""`file:.` beside `file:./data`: one store would have its files among those of the other."""

import pytest

import quoit
from quoit.client.errors import DirectoryUnusable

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
