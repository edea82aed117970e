"""Scripts of a store in memory do not follow the locale or the decimal context of the program."""

import decimal
import locale
import shutil
import subprocess

import pytest

import quoit


@pytest.fixture
def german(tmp_path, monkeypatch):
    if shutil.which("localedef"):
        command = ["localedef", "-i", "de_DE", "-f", "ISO-8859-1", str(tmp_path / "de_DE")]
        if subprocess.run(command, capture_output=True, check=False).returncode == 0:
            monkeypatch.setenv("LOCPATH", str(tmp_path))
    before = locale.setlocale(locale.LC_ALL)
    try:
        locale.setlocale(locale.LC_ALL, "de_DE")
    except locale.Error:
        pytest.skip("this machine has no German locale")
    yield
    monkeypatch.undo()
    locale.setlocale(locale.LC_ALL, before)


@pytest.mark.slow
def test_scripts_keep_their_decimal_point_and_their_order(german):
    db = quoit.connect("memory:locale")
    script = (
        "return cjson.encode({tonumber('1.5'), cjson.decode('[2.5]')[1], 0.5 .. '', 'a' < 'B'})"
    )
    assert db.eval(script, 0) == b'[1.5,2.5,"0.5",false]'
    assert locale.str(1.5) == "1,5"


@pytest.mark.slow
def test_scripts_take_no_part_of_a_character_for_a_letter(german):
    # Python takes this category alone from the environment, also in a server.
    locale.setlocale(locale.LC_ALL, "C")
    locale.setlocale(locale.LC_CTYPE, "de_DE")
    db = quoit.connect("memory:locale")
    assert db.eval("return ARGV[1]:lower()", 0, "Café") == "café".encode()


@pytest.mark.parametrize("number", ["12345.67", "0.30000000000000004", "1.5e+300", "5e-324"])
def test_scripts_write_all_digits_of_their_numbers(quoit_memory, number):
    db = quoit_memory.client(decode_responses=True)
    with decimal.localcontext(prec=6, Emin=-99, Emax=99):
        db.eval("redis.call('set', KEYS[1], tonumber(ARGV[1]))", 1, "a", number)
    assert db.get("a") == number
