"""Which directories belong to a node with a password."""

from quoit.runtime.password_mark import had_password


def test_a_node_that_has_secured_itself_needs_no_mark(tmp_path):
    (tmp_path / "password").write_text("word\n")
    assert had_password(tmp_path)


def test_a_folder_with_that_name_is_no_password(tmp_path):
    (tmp_path / "password").mkdir()
    assert not had_password(tmp_path)
