"""docs/how-to/errors.md refers to a row of a table by its position."""

from pathlib import Path


def test_the_example_of_repeated_writes_names_the_case_that_it_shows():
    page = (Path(__file__).parents[2] / "docs/how-to/errors.md").read_text()
    cases = page.partition("| case | was it applied? |\n|---|---|\n")[2].splitlines()
    assert "shows the eighth case" in page
    assert "could not recognize repeated writes" in cases[7]
