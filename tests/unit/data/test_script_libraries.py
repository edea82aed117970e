"""The libraries of scripts answer as those of Redis 7.0 do, also to unusual arguments."""

import pytest
from tests.known_limits import beyond
from tests.unit.data.conftest import Shard

from quoit.data.commands import scripting
from quoit.data.scripts import interpreter


def text_of(source: str) -> str:
    """The first value that a script returns, as a string."""
    reply = Shard().run("EVAL", f"return tostring((function() {source} end)())", 0)
    assert reply[:1] == b"$", reply
    return reply.split(b"\r\n")[1].decode()


@pytest.mark.parametrize("count", [1, 2000])
def test_a_balance_may_begin_and_end_with_the_same_character(count: int) -> None:
    subject = f"""('say "a" '):rep({count})"""
    assert text_of(f"""return {subject}:match('%b""')""") == '"a"'
    assert text_of(f"""return select(2, {subject}:gsub('%b""', ''))""") == str(count)


def test_a_search_in_a_long_string_drops_the_fraction_of_its_position() -> None:
    assert text_of("return ('ab'):rep(3000):find('a.-b', 1.5)") == "1"
    assert text_of("return ('ab'):rep(3000):find('a.-b', -2.5)") == "5999"


def test_the_seed_of_a_script_does_not_reach_the_next() -> None:
    shard, seeded, plain = Shard(), set(), set()
    for _ in range(3):
        seeded.add(shard.run("EVAL", "math.randomseed(5) return math.random(1e9)", 0))
        plain.add(shard.run("EVAL", "return math.random(1e9)", 0))
    assert (len(seeded), len(plain)) == (1, 3)


def test_random_drops_the_fractions_of_its_arguments() -> None:
    assert text_of("math.randomseed(5) return math.random(10.5, 20.5)") == "15"
    assert text_of("math.randomseed(5) return math.random(-10.5, -2.5)") == "-6"
    assert text_of("math.randomseed(-3.5) return math.random(100)") == "56"
    most = (
        "local most = 0 for _ = 1, 200 do most = math.max(most, math.random(2.5)) end return most"
    )
    assert text_of(most) == "2"


@pytest.mark.parametrize(
    "value", ["redis.call('get', 'none')", "nil", "{}", "setmetatable({}, {__tostring = next})"]
)
def test_sha1hex_takes_what_is_no_string_or_number_for_an_empty_string(value: str) -> None:
    assert text_of(f"return redis.sha1hex({value})") == "da39a3ee5e6b4b0d3255bfef95601890afd80709"


def test_pairs_goes_through_an_object_whose_metatable_is_hidden() -> None:
    source = (
        "for name in pairs(setmetatable({a = 1}, {__index = {b = 1}, __metatable = false})) do "
    )
    assert text_of(source + "return name end") == "a"


def test_bit_ignores_further_numbers_and_unpack_a_position_that_is_nil() -> None:
    assert text_of("return bit.bswap(struct.unpack('>I4', 'abcd'))") == "1684234849"
    assert text_of("return bit.lshift(1, 2, 3)") == "4"
    assert text_of("return (struct.unpack('>I2', 'abcd', nil))") == "24930"


def test_loadstring_refuses_a_table_with_an_error_that_the_script_can_catch() -> None:
    assert "string expected, got table" in text_of("return select(2, pcall(loadstring, {}))")


@pytest.mark.parametrize("source", ["#!", "#! \nreturn 1"])
def test_a_library_without_an_engine_and_a_name_is_refused(source: str) -> None:
    assert Shard().run("FUNCTION", "LOAD", source) == b"-ERR Library name was not given\r\n"


@pytest.mark.parametrize("number", ["0.1 + 0.2", "1 / 3", "1e15", "-7", "2 ^ 63", "1 / 0"])
def test_struct_turns_a_number_into_the_same_string_as_lua(number: str) -> None:
    source = f"local n = {number} return struct.pack('c0', n) == tostring(n)"
    assert Shard().run("EVAL", source, 0) == b":1\r\n"


def test_bit_and_struct_read_hexadecimal_strings() -> None:
    source = "return bit.band('0xff', 15) + struct.pack('B', ' 0X10'):byte()"
    assert Shard().run("EVAL", source, 0) == b":31\r\n"


@pytest.mark.parametrize("length", [10, 1000])
@pytest.mark.parametrize("search", ["find", "match"])
def test_a_search_that_finds_nothing_returns_nil(search: str, length: int) -> None:
    """No value at all would be an error as the last argument of `tonumber` or `type`."""
    assert text_of(f"""return type(('x'):rep({length}):{search}('"id":(%d+),'))""") == "nil"


@pytest.mark.parametrize("length", [10, 3000])
def test_gsub_drops_the_fraction_of_its_limit(length: int) -> None:
    assert text_of(f"return select(2, ('ab'):rep({length}):gsub('a.-b', '', 1.5))") == "1"


@pytest.mark.parametrize(
    ("size", "parts"),
    [(990, 1000), beyond("a larger first copy would leave more garbage", 11_000, 200)],
)
def test_splitting_a_long_string_does_not_copy_it_for_each_part(
    monkeypatch: pytest.MonkeyPatch, size: int, parts: int
) -> None:
    copied, locate = [], interpreter.locate

    def counted(text: bytes, part: bytes, position: float) -> int:
        copied.append(len(text))
        return locate(text, part, position)

    monkeypatch.setattr(interpreter, "locate", counted)
    source = f"""
        local text, count, at = (('x'):rep({size}) .. '--boundary--'):rep({parts}), 0, 1
        while true do
          local _, last = text:find('--boundary--', at, true)
          if not last then return count end
          count, at = count + 1, last + 1
        end"""
    assert text_of(source) == str(parts)
    assert sum(copied) < 20 * size * parts


@pytest.mark.parametrize("before", [0, 9_988, 9_989, 10_000, 50_000])
@pytest.mark.parametrize("start", [1, 7])
def test_a_plain_search_in_a_long_string_finds_near_and_far_text(before: int, start: int) -> None:
    first = start + before
    subject = f"(('x'):rep({first - 1}) .. '--boundary--' .. ('x'):rep(1e6))"
    found = text_of(f"return table.concat({{{subject}:find('--boundary--', {start}, true)}}, ' ')")
    assert found == f"{first} {first + 11}"


def test_loadstring_returns_only_the_function() -> None:
    assert text_of("local t = {} table.insert(t, loadstring('return 5')) return t[1]()") == "5"


@pytest.mark.parametrize(
    ("arguments", "kind"),
    [
        ("_G, 'redis'", "table"),
        ("_G, 'unpack'", "function"),
        ("_G, 'ngx'", "nil"),
        ("redis, 'setresp'", "function"),
        ("table, 'unpack'", "nil"),
        ("setmetatable({}, {__index = {a = 1}, __metatable = false}), 'a'", "nil"),
    ],
)
def test_rawget_finds_globals_and_functions_before_their_first_use(
    arguments: str, kind: str
) -> None:
    """Scripts test with it for what may be missing, because reading a missing global is an error."""
    assert text_of(f"return type(rawget({arguments}))") == kind


def test_rawget_gives_a_script_no_library_that_others_share() -> None:
    shard = Shard()
    assert shard.run("EVAL", "rawset(rawget(_G, 'math'), 'pi', 7) return math.pi", 0) == b":7\r\n"
    assert shard.run("EVAL", "return math.pi", 0) == b":3\r\n"


@pytest.mark.parametrize(
    ("text", "lenient", "strict"),
    [
        ("+1", "1", "false"),
        ("+1.5e2", "150", "false"),
        ("+.5", "0.5", "false"),
        ("+0x1f", "31", "false"),
        ("-.5e1", "-5", "-5"),
        (".5", "false", "false"),
        ("+.", "false", "false"),
        ("++1", "false", "false"),
    ],
)
def test_json_numbers_may_have_the_signs_that_redis_accepts(
    text: str, lenient: str, strict: str
) -> None:
    decode = f"local ok, value = pcall(cjson.decode, '{text}') return ok and value"
    assert text_of(decode) == lenient
    assert text_of("cjson.decode_invalid_numbers(false) " + decode) == strict


def test_insert_takes_a_negative_position() -> None:
    source = (
        "local t = {1, 2, 3} table.insert(t, -1, 9) return t[-1] .. tostring(t[1]) .. t[2] .. t[4]"
    )
    assert text_of(source) == "9nil13"


def test_json_null_has_the_same_text_as_in_redis() -> None:
    assert text_of("return cjson.decode('[null]')[1]") == "userdata: (nil)"
    assert text_of("return select(2, pcall(error, cjson.null)) == cjson.new().null") == "true"
    assert text_of("return not getmetatable(cjson.null)") == "true"
    assert Shard().run("EVAL", "error(cjson.null)", 0).startswith(b"-ERR userdata: (nil) script")


@pytest.mark.parametrize("option", ['name="shop"', "name='shop'", "NAME=shop"])
def test_the_first_line_of_a_library_may_quote_its_name(option: str) -> None:
    source = f"#!lua {option}\nredis.register_function('f', function() return 1 end)"
    assert Shard().run("FUNCTION", "LOAD", source) == b"$4\r\nshop\r\n"


def test_the_first_line_of_a_script_may_quote_its_flags() -> None:
    assert Shard().run("EVAL_RO", '#!lua flags="no-writes,allow-oom"\nreturn 1', 0) == b":1\r\n"


@pytest.mark.parametrize("pattern", ["(.*):(.*)", "(%w+)@(%w+)", "(.-)=(.-);"])
def test_a_search_does_not_try_a_failed_repetition_again(pattern: str) -> None:
    """The clock stands still, so the limit counts instructions."""
    shard = Shard()
    shard.scripts.run_us_max = 3000
    assert shard.run("EVAL", f"return ('x'):rep(5000):match('{pattern}')", 0) == b"$-1\r\n"


def test_a_repetition_is_tried_again_if_a_capture_must_recur() -> None:
    assert text_of("return ('xab=b;' .. (' '):rep(1000)):match('(%a+)=%1;')") == "b"


def test_the_first_line_of_a_script_may_have_any_kind_of_space() -> None:
    source = "#!lua\N{NO-BREAK SPACE}flags=no-writes\nreturn 1".encode()
    assert Shard().run("EVAL_RO", source, 0) == b":1\r\n"


def test_repeated_flags_do_not_pile_up() -> None:
    """Copying the earlier flags for each further option would take quadratic time."""
    line = b"#!lua" + b" flags=no-writes flags='allow-oom'" * 100
    assert sorted(scripting._shebang(line) or ()) == ["allow-oom", "no-writes"]


@pytest.mark.parametrize(
    ("code", "number"), [(b"\xcf", 2777896984031533313), (b"\xd3", -2916506427447080488)]
)
def test_cmsgpack_rounds_a_long_integer_only_once(code: bytes, number: int) -> None:
    packed = code + number.to_bytes(8, "big", signed=True)
    reply = Shard().run("EVAL", "return cmsgpack.unpack(ARGV[1])", 0, packed)
    assert reply == b":%d\r\n" % float(number)


@pytest.mark.parametrize("key", [2**31, 1_700_000_000_000])
def test_json_takes_a_table_with_a_large_number_as_key_for_an_object(key: int) -> None:
    assert text_of(f"return cjson.encode({{[{key}] = 1}})") == f'{{"{key}":1}}'


def test_a_hexadecimal_json_number_may_have_a_fraction_and_an_exponent() -> None:
    source = "return table.concat(cjson.decode('[0x1.8,-0x.8,0x1p4,0X1.P-1,0x1e1]'), ' ')"
    assert text_of(source) == "1.5 -0.5 16 0.5 481"
    assert text_of("return pcall(cjson.decode, '0x1p')") == "false"


def test_struct_takes_integers_of_no_bytes() -> None:
    assert text_of("return struct.pack('!i0B', 7, 65) .. struct.unpack('I0', '')") == "A0"


def test_a_zero_byte_ends_a_format_of_struct() -> None:
    assert text_of(r"return struct.pack('B\0B', 65, 66)") == "A"


@pytest.mark.parametrize("length", [10, 5000])
def test_a_pattern_cannot_refer_to_capture_zero(length: int) -> None:
    source = f"return select(2, pcall(string.find, ('a'):rep({length}), 'a%0'))"
    assert text_of(source) == "invalid capture index"


def test_a_raised_error_may_have_a_number_as_its_text() -> None:
    assert Shard().run("EVAL", "error({err = 404})", 0).startswith(b"-404 script: ")
    reply = Shard().run("FUNCTION", "LOAD", "#!lua name=l\nerror({err = 404})")
    assert reply == b"-ERR Error registering functions: 404\r\n"


def test_the_flags_of_a_function_are_listed_once_and_in_a_fixed_order() -> None:
    shard = Shard()
    source = """#!lua name=l
        local flags = {'allow-stale', 'no-writes', 'no-writes'}
        redis.register_function{function_name = 'f', callback = function() end, flags = flags}"""
    shard.run("FUNCTION", "LOAD", source)
    assert shard.run("FUNCTION", "LIST").endswith(b"*2\r\n+no-writes\r\n+allow-stale\r\n")


def test_a_size_in_a_format_of_struct_may_begin_with_many_zeros() -> None:
    assert text_of("return #struct.pack('i00000000004', 7)") == "4"
    assert text_of("return struct.pack('c00000000002', 'abc')") == "ab"


@pytest.mark.parametrize(("json", "first_byte"), [("NaN", "127"), ("-NaN", "255")])
def test_nan_in_json_keeps_its_sign(json: str, first_byte: str) -> None:
    assert text_of(f"return struct.pack('>d', cjson.decode('{json}')):byte()") == first_byte


def test_pcall_returns_the_message_that_an_error_inherits(shard):
    script = "return select(2, pcall(error, setmetatable({}, {__index = {err = 'x'}})))"
    assert shard.run("EVAL", script, 0) == b"$1\r\nx\r\n"


@pytest.mark.parametrize("index", ["{err = 'x'}", "function() error('no such field') end"])
def test_load_returns_the_table_that_its_reader_has_raised(index: str) -> None:
    problem = f"local problem = setmetatable({{}}, {{__index = {index}}})"
    returned = "select(2, load(function() error(problem) end))"
    assert text_of(f"{problem} return {returned} == problem") == "true"


@pytest.mark.xfail(strict=True, reason="The handler of `xpcall` runs only once.")
def test_the_handler_of_xpcall_is_called_for_its_own_error(shard):
    script = "local n = 0 xpcall(error, function() n = n + 1 assert(n == 3) end) return n"
    assert shard.run("EVAL", script, 0) == b":3\r\n"


def test_a_size_in_a_format_of_struct_has_only_the_digits_of_ascii() -> None:
    assert "invalid format option" in text_of(r"return select(2, pcall(struct.pack, 'i\178', 1))")


@pytest.mark.parametrize("count", [10, 30_000])
@pytest.mark.parametrize("pattern", ["(a)=(b+", "(a+)=(b+"])
@pytest.mark.parametrize("values", ["{a = 'x'}", "setmetatable({}, {__index = {a = 'x'}})"])
def test_a_gsub_with_a_table_needs_only_the_first_capture_to_be_closed(
    values: str, pattern: str, count: int
) -> None:
    source = f"return ('a=b '):rep({count}):gsub('{pattern}', {values}) == ('x '):rep({count})"
    assert text_of(source) == "true"


@pytest.mark.parametrize(
    "arguments",
    [
        "string.gsub, 'ab ', '%a+'",
        "string.gsub, ('ab '):rep(50000), '%a+'",
        "string.gsub, ('ab '):rep(5000), '(%a+) '",
        "table.sort, {'a', 'b'}",
        "table.foreach, {a = 1}",
        "table.foreachi, {'a'}",
    ],
)
def test_the_error_of_a_callback_names_no_variable_of_the_sandbox(arguments: str) -> None:
    assert " to '?' (number expected" in text_of(f"return select(2, pcall({arguments}, math.pow))")
