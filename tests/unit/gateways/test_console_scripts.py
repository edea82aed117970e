"""The console's view of a key, run by Node.js with a mock of the admin port."""

import gzip
import json
import shutil
import subprocess

import pytest

from quoit.gateways.admin.page import compressed_files

PAGE = """
const answers = {};
Object.assign(globalThis, {
  document: { addEventListener() {} }, requestAnimationFrame() {}, setInterval() {}, setTimeout() {},
  EventSource: class { addEventListener() {} close() {} },
  fetch: async (path) => ({ ok: true, json: async () => answers[path.split('?')[0]] ?? { keys: [] } }),
});
globalThis.navigator ??= {};
const { ui, connect } = await import('./state.js'), { DataView, idOf } = await import('./data.js');
const textOf = (part) => (Array.isArray(part) ? part.map(textOf).join('')
  : part?.children ? textOf(part.children) : part || '');
for (const [user, key, text] of JSON.parse(process.argv[2])) {
  answers['/v1/session'] = { user, may: { read: true } };
  answers[`/v1/keys/${idOf(key)}`] = { key, text, type: 'string', size: 1, ttl: -1, shard: 1 };
  await connect();
  ui.id = `0.${idOf(key)}`;
  DataView();
  await new Promise(setImmediate);
  console.log(JSON.stringify(textOf(DataView())));
}
"""


@pytest.fixture
def shown(tmp_path):
    """Returns the text of one tab after each visit: (the cookie's user, a key, the value that it gets)."""
    node = shutil.which("node") or pytest.skip("there is no Node.js on the PATH")
    for name, data in compressed_files().items():
        (tmp_path / name).write_bytes(gzip.decompress(data))
    (tmp_path / "package.json").write_text('{"type": "module"}')
    (tmp_path / "page.js").write_text(PAGE)

    def run(*visits):
        output = subprocess.check_output([node, tmp_path / "page.js", json.dumps(visits)])
        return [json.loads(line) for line in output.splitlines()]

    return run


def test_a_tab_forgets_its_values_when_another_user_has_logged_in(shown):
    before, after = shown(("ada", "bank", "secret"), ("shop", "bank", None))
    assert "secret" in before and "secret" not in after


def test_no_command_is_offered_whose_key_would_steer_a_terminal(shown):
    plain, erasing = shown(("ada", "it's ä", "v"), ("ada", "a\x15b\n", "v"))
    assert "quoit kv get" in plain and "quoit kv get" not in erasing


def test_deeply_nested_json_is_shown_as_stored(shown):
    nested = "[" * 500 + "]" * 500
    flat, deep = shown(("ada", "flat", '{"a":[null]}'), ("ada", "deep", nested))
    assert '{\n  "a": [' in flat and nested in deep
