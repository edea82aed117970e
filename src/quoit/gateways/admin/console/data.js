// The views of what clients have stored: keys a page at a time, values in parts, and task queues.
import { html } from './render.js';
import { ask, change, edit, expire, link, show, ui } from './state.js';
import { bytes, count, quoted, span, sum, verb, whole } from './model.js';
import { Button, Command, Facts, Field, Head, Paged, Problem, Shard, Table, dated } from './parts.js';

/** The id of a key in the admin API: its bytes in URL-safe base64. */
export const idOf = (key) => btoa(String.fromCharCode(...new TextEncoder().encode(key))).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
const query = (values) => new URLSearchParams(Object.entries(values).filter(([, value]) => value));
const Database = (db, take) => Field('Database', db, take, '0');
/** The database that the open view shows; 0 if it shows none. */
export const database = () => +(ui.view === 'data' ? ui.form.search?.db ?? ui.id.split('.')[0] : ui.view === 'queues' && ui.id) || 0;
const Pending = (data, error) => Problem(error) || (!data && !ui.silent && html`<p class="soft">Loading…</p>`);
const past = () => ui.at !== null && 'Only the cluster has a past here: the data are those of now.';

// Buttons for a list of which only the next place is known. `places` are those that led here.
// Unless `isCurrent`, `next` belongs to another page. A disabled Next would lose the focus.
const Pager = (places, next, isCurrent, take) => (places.length > 0 || !!next) && html`<p class="pager">
  ${Button('Previous', () => take(places.slice(0, -1)), !places.length)}${Button('Next', () => isCurrent && take([...places, next]), !next)}</p>`;

const dump = (hex, offset) => (hex.match(/.{1,32}/g) ?? []).map((line, row) => {
  const pairs = line.match(/../g), letters = pairs.map((pair) => String.fromCharCode(parseInt(pair, 16))).join('');
  return `${(offset + row * 16).toString(16).padStart(8, '0')}  ${pairs.join(' ').padEnd(47)}  ${letters.replace(/[^ -~]/g, '·')}`;
}).join('\n');

const isDeeper = (value, most) => most < 0 || (value instanceof Object && Object.values(value).some((one) => isDeeper(one, most - 1)));

/** JSON with indentation, unless that would show other data, such as a rounded number. */
function pretty(text) {
  try {
    const value = JSON.parse(text);
    // The indentation grows with the square of the depth.
    if (isDeeper(value, 32)) return text;
    const indented = JSON.stringify(value, null, 2);
    return indented.replace(/\s/g, '') === text.replace(/\s/g, '') ? indented : text;
  } catch {
    return text;
  }
}

/** A terminal may obey these in pasted text, even between quotes. */
const CONTROL = /\p{Cc}/u;
const COLUMNS = { hash: ['field', 'value'], zset: ['member', 'score'], list: ['index', 'value'], set: ['member'], stream: ['id', 'fields'] };
function Value(db, id) {
  const { parts = [], raw } = ui.form, path = `/v1/keys/${encodeURIComponent(id)}?${query({ db, offset: parts.at(-1) })}`;
  const { data: k, error, t, shown } = ask('value', path, Infinity, ui.id);
  if (!k) return Problem(error);
  const columns = COLUMNS[k.type] ?? ['name', 'value'], typed = k.type === 'string' && !+db && idOf(k.key) === id.replaceAll('=', '');
  return html`<h2 class="key"><bdi>${k.key}</bdi></h2>${Facts({ type: k.type, size: k.type === 'string' ? bytes(k.size) : count(k.count, 'element'),
    expires: k.ttl < 0 ? 'never' : k.ttl ? `in ${span(k.ttl)}` : '–', database: db, 'lives in': Shard(k.shard), 'read at': t && dated(t) }, 'line')}
    ${k.type === 'string' ? html`<pre tabindex="0" role="group" aria-label="Value" class=${k.hex ? null : 'text'}>${k.hex ? dump(k.hex, +shown.split('offset=')[1] || 0) : raw ? k.text : pretty(k.text ?? '')}</pre>`
    : Table('Elements', columns.map((title) => `${title}|mono text`), (k.rows ?? []).map((row) => ({ cells: columns.map((_, i) => html`<bdi>${row[i]}</bdi>`) })))}
    ${Pager(parts, k.next, shown === path, (places) => edit({ parts: places }))}
    <p class="pager">${Button('Read again', () => { expire('value', 'keys'); change(); })}
      ${!!k.text && pretty(k.text) !== k.text && Button(raw ? 'Show as JSON' : 'Show as stored', () => edit({ raw: !raw }))}</p>
    ${typed && !CONTROL.test(k.key) && Command(`quoit kv get ${k.key[0] === '-' ? '-- ' : ''}${quoted(k.key)}`)}`;
}

export function DataView() {
  const [, chosenDb, id] = ui.id.match(/^(\d+)\.(.*)/) ?? [];
  const search = { match: '', db: +chosenDb || '', cursors: [], ...ui.form.search }, { match, db, cursors } = search;
  const look = (changes) => edit({ search: { ...search, cursors: [], ...changes } });
  const pattern = match && (/[*?[]/.test(match) ? match : `${match.replaceAll('\\', '\\\\')}*`);
  const wanted = `/v1/keys?${query({ match: pattern, db, cursor: cursors.at(-1), count: 50 })}`;
  const { data, error, shown } = ask('keys', wanted, 30, db);
  const move = (e) => {
    const way = { ArrowDown: 'nextSibling', ArrowUp: 'previousSibling' }[e.key];
    if (!way) return;
    e.preventDefault();
    e.target.parentNode[way]?.firstChild.focus();
  };
  return html`${Head({ timeless: true, say: 'Look at a key.', rest: past() || 'Nothing here changes data. Large values are read in parts.' })}
    <div class="data ${id !== undefined && 'open'}"><div class="keys">
      <div class="fields">${Field('Keys like', match, (text) => look({ match: text }), 'user:*')}${Database(db, (text) => look({ db: text }))}</div>${Pending(data, error)}
      <ul onkeydown=${move}>${data?.keys.map((k) => html`<li key=${k.id}><a class=${ui.id === `${+db}.${k.id}` ? 'on' : null} href=${k.id && link('data', `${+db}.${k.id}`)}>
        <bdi>${k.key}</bdi><small>${k.type}${k.ttl > 0 && `, ${span(k.ttl)}`}</small></a></li>`)}</ul>
      ${shown === wanted && data?.keys.length === 0 && html`<p class="soft">${data.cursor ? 'None so far. Next looks further.' : `No ${cursors.length ? 'further' : 'such'} key that you may read.`}</p>`}
      ${Pager(cursors, data?.cursor, shown === wanted, (places) => look({ cursors: places }))}</div>
    <div class="value">${id === undefined ? html`<p class="soft wide">Choose a key to see its value, type and time to live.</p>`
    : html`<a class="back" href=${link('data')} onclick=${() => edit({ search })}>All keys</a>${Value(chosenDb, id)}`}</div></div>`;
}

export function QueuesView() {
  const db = ui.id, { data, error } = ask('queues', `/v1/queues?${query({ db })}`, 3, db), queues = data?.queues ?? [];
  const waiting = sum(queues, (q) => q.waiting), failed = sum(queues, (q) => q.failed), busy = queues.filter((q) => q.waiting).length;
  const unread = queues.filter((q) => q.waiting === null).length;
  const say = !data ? 'Task queues.' : !queues.length ? `No task queue was found in database ${+db || 0}.`
    : waiting ? `${count(waiting, 'task')} ${verb(waiting, 'waits', 'wait')} in ${count(busy, 'queue')}.`
      : unread ? `${count(unread, 'queue')} cannot be read.` : 'No task is waiting.';
  // `show` writes the address.
  const choose = (id) => { change({ id }); show(ui.at, ui.playing, ui.from); };
  const row = (q) => ({ key: q.system + q.key, cells: [html`<a class="id" href=${q.id && link('data', `${+db || 0}.${q.id}`)}><bdi>${q.name}</bdi></a>`, q.system,
    whole(q.waiting), span(q.oldest_s), whole(q.running), whole(q.scheduled), q.failed ? html`<span class="no">${whole(q.failed)}</span>` : whole(q.failed), whole(q.workers)] });
  return html`${Head({ timeless: true, say, rest: failed ? `${whole(failed)} ${verb(failed, 'has', 'have')} failed.` : '',
    more: `${past() || 'Read from the keys of Celery, RQ and arq.'}${data?.complete === false ? ' Not all keys were searched, so there may be more.' : ''}` })}
    <div class="fields">${Database(db, choose)}</div>${Pending(data, error)}
    ${queues.length > 0 && html`${Paged(queues, (page) => Table('Queues', ['queue|text', 'system', ...['waiting', 'age of next', 'running', 'scheduled', 'failed', 'workers'].map((title) => `${title}|num`)], page.map(row)))}
      <p class="soft more">A dash stands for a figure that the system does not keep, or that cannot be read.</p>`}`;
}
