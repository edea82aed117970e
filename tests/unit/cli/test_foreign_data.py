"""What `quoit serve` does with a folder `data` that was in its directory before."""

from contextlib import nullcontext
from pathlib import Path

import pytest

from quoit.base.errors import BadRequest
from quoit.cli import process, serve, workers
from quoit.cli.main import dispatch
from quoit.runtime.foreign_data import check_not_inside, keep_foreign_data
from quoit.storage.log_format import segment_name


def start(directory: Path, names: list[str], monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Create these files, and start a node until it would open its engine. Returns the files then."""
    (directory / "data").mkdir()
    for name in names:
        (directory / name).touch()
    monkeypatch.setattr(serve, "open_ports", lambda settings, values: (settings, {}))
    monkeypatch.setattr(process, "run_node", lambda *_: 0)
    assert dispatch(["serve", "--data-dir", str(directory), "--if-empty", "create"]) == 0
    return sorted(str(one.relative_to(directory)) for one in directory.rglob("*") if one.is_file())


@pytest.mark.slow
def test_a_folder_that_would_pass_for_a_damaged_engine_is_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    found = start(tmp_path, ["data/2024.log", "data/x.csv"], monkeypatch)
    assert found == ["data.before-quoit-1/2024.log", "data.before-quoit-1/x.csv"]
    assert "data.before-quoit-1" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize(
    "names",
    [["data/x.csv"], ["data/1.sst", "data/MANIFEST-000005"], ["data/1.sst", "node.json.copy"]],
)
def test_a_harmless_folder_and_the_engine_of_a_node_stay(
    names: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert start(tmp_path, names, monkeypatch) == names


@pytest.mark.slow
@pytest.mark.parametrize(
    "names",
    [
        ("workers.json", "worker-2/node.json", f"worker-2/log/{segment_name(1)}"),
        ("key.json", "key.json.copy"),
    ],
    ids=["workers", "encrypted"],
)
def test_a_new_engine_stays_out_of_a_store_whose_nodes_have_folders_of_their_own(
    names: tuple[str, ...], tmp_path: Path
) -> None:
    for path in (tmp_path / "data" / name for name in names):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    with pytest.raises(BadRequest, match="would mix its files"):
        keep_foreign_data(tmp_path, pytest.fail)


def _create_store(store: Path) -> None:
    for path in (store / "node.json", store / "log" / segment_name(1), store / "data" / "CURRENT"):
        path.parent.mkdir(exist_ok=True)
        path.touch()


def _serve_in_engine(store: Path, flags: list[str], monkeypatch: pytest.MonkeyPatch) -> int:
    """The exit code of a start in the folder `data` of this store, up to where it would run its nodes."""
    _create_store(store)
    monkeypatch.setattr(serve, "open_ports", lambda settings, values: (settings, {}))
    monkeypatch.setattr(serve, "check_free", lambda machine: None)
    monkeypatch.setattr(process, "run_node", lambda *_: 0)
    monkeypatch.setattr(workers, "run_workers", lambda *_: 0)
    return dispatch(["serve", "--data-dir", str(store / "data"), "--if-empty", "create", *flags])


@pytest.mark.slow
@pytest.mark.parametrize("flags", [[], ["--workers", "2"], ["--key-command", "printf %064d 1"]])
def test_no_store_begins_in_the_engine_of_another(
    flags: list[str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert _serve_in_engine(tmp_path, flags, monkeypatch) != 0
    assert "would mix its files" in capsys.readouterr().err
    assert [one.name for one in (tmp_path / "data").iterdir()] == ["CURRENT"]


@pytest.mark.slow
def test_workers_that_are_in_the_engine_of_another_store_already_still_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "workers.json").write_text('{"node_id": 1, "workers": 2}')
    assert _serve_in_engine(tmp_path, ["--workers", "2"], monkeypatch) == 0


@pytest.mark.slow
def test_no_store_begins_in_an_engine_that_is_behind_a_link(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """After damage the node renames the link, and the path would no longer lead to the new store."""
    (tmp_path / "disk").mkdir()
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "data").symlink_to(tmp_path / "disk")
    assert _serve_in_engine(tmp_path / "shop", [], monkeypatch) != 0
    assert "would mix its files" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("name", "is_refused"),
    [("worker-1.csv", True), ("worker-logs/today", True), ("worker-1/node.json", False)],
)
def test_only_the_folder_of_a_worker_shows_that_an_engine_has_a_store_already(
    name: str, is_refused: bool, tmp_path: Path
) -> None:
    (tmp_path / "data" / name).parent.mkdir(parents=True)
    (tmp_path / "data" / name).touch()
    _create_store(tmp_path)
    with pytest.raises(BadRequest, match="would mix its files") if is_refused else nullcontext():
        check_not_inside(tmp_path / "data")
