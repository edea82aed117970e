// The frame around the views: navigation, whose view this is, the time bar, dialogs, keys and the log-in.
import { html, render } from './render.js';
import { call, change, connect, expire, frame, go, isNow, leave, link, logIn, logOut, play, readAddress, readAt, recent, show, step, ui } from './state.js';
import { clock, span } from './model.js';
import { Button, Choice, Command, Facts, Field, Glyph, Head, Line, Needle, Problem, dated, moment, place, stretches, tense } from './parts.js';
import { RingView } from './ring.js';
import { HistoryView, JobsView, NodeView, NodesView, Others, Overview, SettingsView, ShardView, ShardsView } from './cluster.js';
import { DataView, QueuesView, database, idOf } from './data.js';

/** name -> [view, its letter after `g`, the right that it needs] */
const VIEWS = {
  overview: [Overview, 'o'], ring: [RingView, 'r'], nodes: [NodesView, 'n'], shards: [ShardsView, 's'], data: [DataView, 'd', 'keys'],
  queues: [QueuesView, 'q', 'keys'], jobs: [JobsView, 'j'], history: [HistoryView, 'h'], settings: [SettingsView, 'e'], node: [NodeView], shard: [ShardView],
};
const allowed = (name) => Object.hasOwn(VIEWS, name) && ui.session.may[VIEWS[name][2] ?? 'read'];
const menu = () => Object.keys(VIEWS).filter((name) => VIEWS[name][1] && allowed(name));
const title = (name) => name[0].toUpperCase() + name.slice(1);
const open = (kind) => () => change({ dialog: { kind, text: '', on: 0 } });
const close = () => document.querySelector('dialog')?.close();
const root = document.documentElement;

/** A browser that blocks cookies denies its storage, too. */
function storage() {
  try {
    return localStorage ?? {};
  } catch {
    return {};
  }
}

function switchTheme() {
  const dark = root.dataset.theme ? root.dataset.theme === 'dark' : matchMedia('(prefers-color-scheme: dark)').matches;
  root.dataset.theme = storage().theme = dark ? 'light' : 'dark';
}

function Tape(f) {
  const time = recent(), top = Math.max(1, ...time.rows.writes ?? []) * 1.3, marks = [];
  for (const e of time.told.filter((one) => one.t >= time.from && one.level !== 'info')) {
    if (!marks.length || time.x(e.t) - time.x(marks.at(-1).t) > 1.5) marks.push(e);
    else if (e.level === 'bad') marks[marks.length - 1] = e;
  }
  const Key = (label, onclick, path) => html`<button aria-label=${label} title=${label} onclick=${onclick}><svg viewBox="0 0 16 16"><path d=${path} /></svg></button>`;
  const end = Math.floor(time.to), drag = (e) => show(+e.target.value < end ? +e.target.value : null, false, time.from);
  return html`<footer class="tape ${ui.at !== null && 'past'}">
    <div class="tape-moment"><b>${clock(moment())}</b><span>${ui.at !== null ? `${span(time.to - ui.at)} ago` : ui.silent ? 'last heard' : 'now'}, UTC</span></div>
    <div class="tape-keys">${Key('Event before', () => step(-1), 'M11 3L5 8l6 5')}${Key(ui.playing ? 'Stop playing' : 'Play the past', play, ui.playing ? 'M5 3v10M11 3v10' : 'M4 3l9 5-9 5z')}
      ${Key('Event after', () => step(1), 'M5 3l6 5-6 5')}</div>
    <div class="tape-track">${Line(time, time.rows.writes, (v) => v / top)}
      ${[...stretches(time, 'down', 'down'), ...stretches(time, 'lost', 'cut')].map((p) => html`<i class="band ${p.look}" style=${place(time, p.from, p.to)} />`)}
      ${marks.map((e) => html`<i class="mark ${e.level}" style=${place(time, e.t)}>${Glyph(e.level)}</i>`)}${Needle(time)}
      <input type="range" min=${Math.floor(time.from)} max=${end} value=${ui.at ?? end} oninput=${drag}
        aria-label="Moment shown in every view" aria-valuetext="${ui.at === null ? 'now' : dated(ui.at)}: ${tense(f.truth.say)}" /></div>
    <button class="tape-now" disabled=${ui.at === null} onclick=${() => show(null)}>${ui.at !== null ? 'Back to now' : ui.silent ? 'Not live' : 'Live'}</button></footer>`;
}

/** One field for everything: a view, a node, a shard, a time, a key. */
function Find(d, f) {
  const word = d.text.trim().toLowerCase(), time = word.match(/^(\d\d?):(\d\d)(?::(\d\d))?$/), day = 86400;
  const found = [
    time && [word, 'time', () => show(ui.live.t - (ui.live.t - time[1] * 3600 - time[2] * 60 - (time[3] ?? 0)) % day)],
    ...menu().filter((name) => name.startsWith(word)).map((name) => [title(name), 'view', () => go(name)]),
    ...f.nodes.filter((n) => word && n.name.toLowerCase().startsWith(word)).slice(0, 6).map((n) => [n.name, 'node', () => go('node', n.name)]),
    ...f.shards.filter((s) => String(s.id) === word.replace('shard ', '')).map((s) => [`shard ${s.id}`, 'shard', () => go('shard', s.id)]),
    word && allowed('data') && [d.text, `key in database ${database()}`, () => go('data', `${database()}.${idOf(d.text)}`)],
  ].filter(Boolean);
  const take = (item) => { close(); item?.[2](); };
  const keys = (e) => {
    const way = { ArrowDown: 1, ArrowUp: found.length - 1, Enter: 0 }[e.key];
    if (way === undefined) return;
    e.preventDefault();
    if (e.key === 'Enter') take(found[d.on]);
    d.on = (d.on + way) % found.length;
    draw();
  };
  return html`<input role="combobox" aria-expanded="true" aria-controls="found" aria-activedescendant=${found.length ? `found-${d.on}` : null} aria-label="Find"
      placeholder="n2, shard 7, user:1041 or 03:12" spellcheck="false" autocomplete="off" onkeydown=${keys}
      oninput=${(e) => { Object.assign(d, { text: e.target.value, on: 0 }); draw(); }} />
    <ul id="found" role="listbox" aria-label="Found">${found.map((item, i) => html`<li id="found-${i}" role="option" aria-selected=${i === d.on}
      onclick=${() => take(item)}><bdi>${item[0]}</bdi><small>${item[1]}</small></li>`)}</ul>`;
}

const Help = () => html`<h2>Keys</h2>${Facts({ '/': 'find a view, node, shard, key or time', 'g, then a letter': menu().map((name) => `${VIEWS[name][1]} ${title(name)}`).join(', '),
  '[ and ]': 'event before, event after', p: 'play the past', Esc: 'back to now', t: 'light or dark', '?': 'this list' })}<p class="pager">${Button('Close', close)}</p>`;

/** What an action would do, beside its command. Only the request that was previewed can be sent. */
function Action(d, f) {
  const { request } = d, set = (changes) => { Object.assign(d, { request: { ...request, ...changes }, ready: false }); change(); };
  const settle = (changes) => { if (d.request === request) Object.assign(d, changes); change(); };
  if (d.asked !== request) {
    Object.assign(d, { asked: request, ready: false, error: '' });
    call('/v1/preview', 'POST', request).then((preview) => settle({ preview, ready: !preview.refused }), (error) => settle({ preview: null, error: error.message }));
  }
  const { preview } = d;
  const send = (e) => {
    e.preventDefault();
    if (!d.ready) return;
    settle({ ready: false });
    call(preview.request.path, preview.request.method, preview.request.body ?? {}).then(() => {
      expire('settings');
      if (ui.dialog === d) close();
      change({ note: `The cluster has accepted: ${preview.command}` });
    }, ({ message }) => {
      d.error = message;
      change(ui.dialog !== d && { note: `${preview.command}: ${message}` });
    });
  };
  const targets = () => f.nodes.filter((n) => n.name === request.to
    || (n.word === 'live' && !n.observer && !n.shards.some((s) => s.id === request.shard))).map((n) => [n.name, n.name]);
  return html`<form onsubmit=${send}><h2>${d.title}</h2>
    ${request.action === 'set' && Field('New value', request.value, (value) => set({ value }))}
    ${request.action === 'move' && Choice('To', request.to, targets(), (to) => set({ to }))}
    <div aria-live="polite">${preview?.sentences.map((sentence) => html`<p>${sentence}</p>`)}</div>${Problem(d.error || preview?.refused)}
    <p class="pager"><button type="button" class="plain" onclick=${close}>Close</button><button class="tape-now" disabled=${!d.ready}>Do it</button></p>
    ${preview?.command && html`<p class="soft">The same on the command line:</p>${Command(preview.command)}`}</form>`;
}

const Brand = () => html`<a class="brand" href=${link('overview')} aria-label="quoit"><img src="/console/icon.svg" alt="" /><span>quoit</span></a>`;

function Door() {
  const submit = (e) => { e.preventDefault(); logIn(Object.fromEntries(new FormData(e.target))); };
  const say = (text, rest) => Head({ timeless: true, say: text, rest });
  return html`<main class="door">${Brand()}${ui.session && html`<p class="note" role="status">${ui.note}</p>`}
    ${ui.session === null ? html`${say('Log in.', 'Use the name and the password of a user of this cluster. A node that made its own password has it in its data directory.')}<form onsubmit=${submit}>
      <label class="field">User<input name="user" value="default" autocomplete="username" required /></label>
      <label class="field">Password<input name="password" type="password" autocomplete="current-password" /></label>
      ${Problem(ui.form.error)}<button class="tape-now">Log in</button></form>`
    : ui.silent ? say('The node does not answer.', 'This page keeps trying.')
      : ui.session?.may.read === false && [say(`${ui.session.user} may not see the cluster.`, 'The console needs a user with the rule +quoit|read.'), Button('Log out', logOut)]}</main>`;
}

/** A page cannot tell a refused certificate from a node that is down. */
const aboutTls = () => (ui.needsTls ? ' The node now needs https:// in the address.'
  : location.protocol === 'https:' && ' If you know that the node runs, reload: your browser may refuse its certificate.');

function App(f) {
  const view = allowed(ui.view) ? ui.view : 'overview', { truth } = f, me = f.node(f.asked).name, d = ui.dialog, others = ui.silent && Others(ui.live);
  const skip = (e) => { e.preventDefault(); document.querySelector('h1').focus(); };
  return html`<nav aria-label="Views"><a class="skip" href="#main" onclick=${skip}>Skip to the content</a>${Brand()}
      <ul>${menu().map((name) => html`<li><a href=${link(name)} aria-current=${name.startsWith(view) ? 'page' : null}>${title(name)}
        ${name === 'jobs' && f.running.length > 0 && html`<small>${f.running.length}</small>`}</a></li>`)}</ul></nav>
    <header class="top"><span class="whose"><b>${f.cluster}</b> as ${me} ${isNow() ? 'sees it' : `saw it at ${dated(f.t)}`}</span>
      ${view !== 'overview' && truth.level !== 'ok' && (truth.brief || !['ring', 'shards'].includes(view)) && html`<a class="chip ${truth.level}" href=${link('overview')}>${Glyph(truth.level)}${tense(truth.brief ?? truth.say)}</a>`}
      <button class="plain" onclick=${open('find')}>Find <kbd class="wide">/</kbd></button>${Button('Theme', switchTheme)}
      <button class="plain wide" onclick=${open('help')}>Keys</button>${ui.session.user ? Button(`Log out ${ui.session.user}`, logOut) : !ui.session.may.keys && Button('Log in', leave)}</header>
    <main id="main" key=${view} class=${ui.silent ? 'stale' : null}>
      ${ui.silent && html`<p class="banner" role="alert"><b>${Glyph('bad')} ${me}, which serves this page, does not answer.</b> What you see is from ${dated(readAt())}.
        The page keeps trying.${aboutTls()}${others.length > 0 && html` Other nodes have a console, too:${others}`}</p>`}
      <p class="note" role="status">${ui.note}</p>${VIEWS[view][0](f)}<p class="hidden" role="status">${(ui.live.truth.level === 'warn' && ui.live.truth.brief) || ui.live.truth.say}</p></main>${Tape(f)}
    ${d && html`<dialog key=${d} class=${d.kind} aria-label=${d.title ?? title(d.kind)} onclose=${() => { if (ui.dialog === d) change({ dialog: null }); }}>
      ${{ find: Find, help: Help, act: Action }[d.kind](d, f)}</dialog>`}`;
}

let arrived = false;
function draw() {
  const f = ui.session && ui.live && frame();
  render(document.body, f ? App(f) : Door());
  if (ui.dialog && !ui.dialog.shown) {
    ui.dialog.shown = true;
    document.querySelector('dialog').showModal();
  }
  if (arrived) document.querySelector('h1')?.focus({ preventScroll: true });
  arrived = false;
  const truth = ui.live?.truth;
  document.title = !f ? 'quoit' : ui.silent ? '▲ No answer · quoit' : `${truth.level === 'bad' ? '▲ ' : ''}${truth.say} · quoit`;
}
ui.draw = draw;

const KEYS = { '/': open('find'), '?': open('help'), '[': () => step(-1), ']': () => step(1), p: play, t: switchTheme, Escape: () => show(null) };
let lastKey;
addEventListener('keydown', (e) => {
  if (!ui.live || e.metaKey || (e.ctrlKey && !e.altKey) || document.querySelector('dialog[open]') || e.target.closest('select, input:not([type=range])')) return;
  const view = lastKey === 'g' && menu().find((name) => VIEWS[name][1] === e.key);
  lastKey = e.key;
  if (view) go(view);
  else if (KEYS[e.key]) {
    e.preventDefault();
    KEYS[e.key]();
    draw();
  }
});

/** Read the address. The token of a one-time link leaves it at once. */
function arrive() {
  const token = location.hash.match(/^#link=(.+)/)?.[1];
  if (token) history.replaceState(null, '', '/');
  readAddress();
  return token && logIn({ link: token });
}
addEventListener('hashchange', () => {
  const { view } = ui;
  arrive();
  // The list of keys keeps the focus.
  arrived = view !== 'data' || ui.view !== 'data';
  if (arrived) scrollTo(0, 0);
});
if (storage().theme) root.dataset.theme = storage().theme;
if (!arrive()) connect();
