"""Random Lua programs mean the same in a script, where varargs.py rewrites them, as in plain Lua."""

from random import Random

import pytest
from lupa import lua51

from quoit.data.scripts.varargs import rewritten
from tests.unit.data.conftest import Shard

GAPS = [
    *[" "] * 12, "\n", "\r", "\t\f\v", "-- end ... ) \" [[\n", "--[ function(\r", "---[[ do\n", "--[=\n",
    "--[[ if ' ]]", "--[==[ ]] ]=] end\n...) ]==]",
]  # fmt: skip
CONSTANTS = [
    "nil", "true", "7", "1.", ".5", "1e+2", "0x1e", "'end'", '"\\"..."', "'\\\\'", "'--'", "'[['",
    "'\\\n do'", "[[function(a, b, c, d, ...)]]", "[=[]] ...)\\]=]", "'\xe9'",
]  # fmt: skip
NAMES = ["a", "b", "c", "select", "ending", "do_", "_if", "function1"]
BLOCKS = [
    "do BODY end",
    "if VALUE then BODY elseif VALUE then BODY else BODY end",
    "for _ = 1 , 2 do BODY end",
    "for _ in ipairs { VALUE } do BODY end",
    "while VALUE do BODY break end",
    "repeat BODY until true or VALUE",
]
STATEMENTS = [
    "note ( VALUE , VALUE )",
    "local NAME , NAME = VALUE ( note ) ( NAME , NAME )",
    "note ( select2 ( pcall ( function ( ) error 'line' end ) ) )",
]
VALUES = ["...", "...", "( ... )", "not ...", "... or VALUE", "# { ... }", "( { 1 , ... } ) [ 2 ]"]
START = f"""local out, t, {", ".join(NAMES)} = {{}}, {{}}
local function select2(_, text) return text:match('%d+: line') end
local function note(...)
  for i = 1, select_('#', ...) do
    local value = select_(i, ...)
    out[#out + 1] = type(value) == 'table' and 'table' or tostring(value)
  end
  out[#out + 1] = '|'
end """


class Program:
    """Writes a program. `unsafe` counts its functions that name more than three parameters and use `...`."""

    def __init__(self, random: Random) -> None:
        self.random = random
        self.unsafe = 0
        self.has_varargs = True
        self.uses_varargs = False

    def function(self, depth: int) -> list[str]:
        """The definition of a function, and a call of it."""
        random = self.random
        head, tail, callee = random.choice(
            [
                ("local function f", "", "f"),
                ("local f = function", ";", "f"),
                ("function t . f", "", "t . f"),
                ("function t : f", "", "t : f"),
            ]
        )
        outer = self.has_varargs, self.uses_varargs
        names = random.sample(NAMES, random.randrange(7))
        self.has_varargs, self.uses_varargs = random.random() < 0.8, False
        parameters = " , ".join(names + ["..."] * self.has_varargs)
        words = self.expand(f"{head} (", depth) + parameters.split()
        words += self.expand(f") BODY return NAME , VALUE end {tail}", depth)
        self.unsafe += self.uses_varargs and len(names) + (":" in head) > 3
        self.has_varargs, self.uses_varargs = outer
        arguments = " , ".join(["VALUE"] * random.randrange(9))
        return words + self.expand(f"note ( {callee} ( {arguments} ) )", depth)

    def expand(self, template: str, depth: int) -> list[str]:
        """The tokens of a template whose words in upper case are replaced."""
        random = self.random
        words: list[str] = []
        for word in template.split():
            if word == "BODY":
                for _ in range(random.randrange(3)):
                    kind = random.randrange(3) if depth else 0
                    if kind == 2:
                        words += self.function(depth - 1)
                    else:
                        words += self.expand(random.choice([STATEMENTS, BLOCKS][kind]), depth - 1)
            elif word == "VALUE" and self.has_varargs and random.random() < 0.4:
                words += self.expand(random.choice(VALUES), depth)
            elif word == "VALUE":
                words.append(random.choice(CONSTANTS + NAMES))
            elif word == "NAME":
                words.append(random.choice(NAMES))
            else:
                if word == "(" and template == STATEMENTS[1] and "note" not in words:
                    # Only `...` can end a statement directly before a parenthesis.
                    words += [] if words[-1] == "..." else [";"]
                self.uses_varargs |= word == "..."
                words.append(word)
        return words

    def source(self) -> bytes:
        """The whole program. It returns a text with all values that it has seen."""
        text, last = f"local select_ = select {START}", ""
        for word in self.function(3):
            is_tight = last in ("(", ")", ",", "{", "...") or word in (")", ",", "}")
            # Lua refuses a line break before the parenthesis of a call.
            gaps = [" "] if word == "(" and last != "..." else GAPS + [""] * 12 * is_tight
            text, last = text + self.random.choice(gaps) + word, word
        return f"{text} return table.concat(out, ' ')".encode("latin-1")


@pytest.mark.parametrize("seed", range(4))
def test_a_rewritten_program_means_the_same(seed: int) -> None:
    random, shard, changed = Random(seed), Shard(), 0
    plain = lua51.LuaRuntime(encoding=None)
    # With a large stack that never shrinks, the original functions are safe too.
    plain.execute(b"collectgarbage('stop') unpack({}, 1, 7000)")
    for _ in range(50):
        program = Program(random)
        source = program.source()
        text = plain.execute(source)
        assert shard.run("EVAL", source, 0) == b"$%d\r\n%b\r\n" % (len(text), text), source
        header = b"(...) local "
        assert rewritten(source).count(header) - source.count(header) == program.unsafe, source
        changed += program.unsafe
    assert changed > 10
