"""What the tests leave on the disk."""

TESTS = """
import pytest

@pytest.fixture
def node(tmp_path):
    yield
    (tmp_path / "log").touch()

@pytest.mark.parametrize("passes", [True, False, True])
def test_with_a_name_that_pytest_cuts_short(node, passes):
    assert passes
"""


def test_only_a_failed_test_leaves_files_and_no_path_is_used_twice(pytester, tmp_path):
    pytester.makepyfile(TESTS)
    pytester.runpytest("-p", "tests.leftovers", f"--basetemp={tmp_path}").assert_outcomes(
        passed=2, failed=1
    )
    left = [len(list(place.iterdir())) for place in sorted(tmp_path.glob("test_*[0-9]"))]
    assert left == [0, 1, 0]
