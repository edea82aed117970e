// What the page knows, and how it learns it: the session, the stream of frames, the address and the time.
import { prepare } from './model.js';

export const ui = {
  // Null if a log-in is needed.
  session: undefined,
  // The newest frame.
  live: null,
  // The frame of `at`.
  past: null,
  // The moment that is shown; null: now.
  at: null,
  // Whether the node that served the page does not answer.
  silent: false,
  // Whether the node is silent because its port has begun to refuse http://.
  needsTls: false,
  // The most seconds that the time bar covers.
  range: 3600,
  // The time bar begins here at the latest, so that its scale stays while it is dragged; 0: no such time.
  from: 0,
  view: '', id: '',
  // What was typed or chosen in this view.
  form: {},
  dialog: null,
  // The {node} or {sector} under the pointer.
  marked: null,
};

let due = false;
export function change(changes) {
  Object.assign(ui, changes);
  if (due) return;
  due = true;
  requestAnimationFrame(() => { due = false; ui.draw(); });
}
export const edit = (changes) => change({ form: { ...ui.form, ...changes } });
export const frame = () => (ui.at !== null && ui.past) || ui.live;
export const isNow = () => ui.at === null && !ui.silent;
export const may = (right) => isNow() && ui.session.may[right];

// The node uses this to recognise an action that the browser repeats after a freeze (periods.py).
let period = '';
/** The answer of the admin API. Throws an error with a `message` for people. */
export async function call(path, method = 'GET', body = undefined) {
  const headers = { 'Quoit-Console': '1', 'Quoit-Period': period, 'Content-Type': 'application/json' };
  const signal = AbortSignal.timeout(method === 'GET' ? 10000 : 30000);
  const failed = () => {
    throw new Error(`The node did not answer.${method === 'GET' || path === '/v1/preview' ? '' : ' It may have acted all the same.'}`);
  };
  const response = await fetch(path, { method, headers, signal, body: body && JSON.stringify(body) }).catch(failed);
  period = response.headers.get('Quoit-Period') ?? period;
  if (response.ok) return response.json().catch(failed);
  const answer = await response.json().catch(() => ({}));
  if (response.status === 401) leave();
  const text = answer.error?.message ?? `the node answered ${response.status}`;
  throw Object.assign(new Error(`${text[0].toUpperCase()}${text.slice(1)}.`), { status: response.status });
}

const answers = new Map();
// The last {data, error} under `name`. It is fetched again when it is `seconds` old, or has another
// path, but never twice at once. An answer about another `subject` is never shown.
// `shown` is the path that gave `data`, which can be an earlier one while the node is slow or silent.
export function ask(name, path, seconds, subject) {
  if (!answers.has(name)) answers.set(name, {});
  const known = answers.get(name), age = (performance.now() - known.when) / 1000;
  known.wanted = subject;
  if (!known.busy && (!ui.silent || name === 'demo') && (known.path !== path || known.subject !== subject || age >= (known.error ? 2 : seconds))) {
    known.busy = true;
    // If `expire` lowers this meanwhile, the answer may be too old, and is fetched again.
    known.when = Infinity;
    const t = ui.live?.t;
    const failed = ({ message }) => ({ error: message, data: ui.silent && known.subject === subject ? known.data : null });
    call(path).then((data) => ({ data, t, shown: path, error: '' }), failed).then((result) => {
      Object.assign(known, result, { path, subject, busy: false, when: Math.min(known.when, performance.now()) });
      change();
    });
  }
  return known.subject === subject ? known : {};
}
export const expire = (...names) => { for (const name of names) if (answers.has(name)) answers.get(name).when = -Infinity; };
/** The names of the answers that are fetched only while this view is open. */
const ownAnswers = (view) => (view === 'data' ? ['keys', 'value'] : ['queues', 'settings'].filter((name) => name === view));
/** The node's time of the oldest answer that the open view shows. */
export const readAt = () => Math.min(ui.live.t, ...ownAnswers(ui.view).map((name) => {
  const known = answers.get(name);
  return known?.data && (name !== 'value' || known.subject === ui.id) ? known.t : Infinity;
}));

let stream, timer, heard = 0, patience = 5000;
function hangUp() {
  stream?.close();
  clearTimeout(timer);
}
export function leave() {
  hangUp();
  answers.clear();
  change({ session: null, live: null, past: null, dialog: null, silent: false, note: '' });
}
function lost(error) {
  if (error?.status === 401) return;
  hangUp();
  heard = 0;
  change({ silent: true, needsTls: error?.status === 426 });
  timer = setTimeout(connect, 1000);
}

/** Follow the node. A hidden tab does not, because a browser has only six connections to it. */
export async function connect() {
  hangUp();
  if (document.hidden && ui.live) return;
  try {
    const session = await call('/v1/session');
    // All tabs share the cookie.
    if (ui.session && ui.session.user !== session.user) leave();
    else if (!session.may.read) {
      // The note may tell of a failed log-out.
      const note = ui.session && ui.note;
      leave();
      change({ note });
    }
    change({ session });
  } catch (error) {
    lost(error);
    return;
  }
  hangUp();
  if (document.hidden || !ui.session.may.read) return;
  // A link to the past may have needed a log-in first.
  if (!ui.past) loadPast();
  stream = new EventSource('/v1/stream');
  // A node that has no stream to spare still answers single requests.
  stream.onerror = () => {
    hangUp();
    call('/v1/overview').then((f) => {
      change({ live: prepare(f), silent: false });
      timer = setTimeout(connect, 1000);
    }, lost);
  };
  timer = setTimeout(lost, patience);
  // A new stream does not repeat the events that the page has missed.
  for (const name of ['open', 'event']) stream.addEventListener(name, () => expire('events', 'seen', 'leaders', 'own'));
  stream.addEventListener('frame', ({ data }) => {
    // A frozen node leaves the stream open. Large clusters send frames less often.
    if (heard) patience = Math.min(30000, Math.max(5000, 3 * (performance.now() - heard)));
    heard = performance.now();
    clearTimeout(timer);
    timer = setTimeout(lost, patience);
    change({ live: prepare(JSON.parse(data)), silent: false });
    // A new tab reads its address before it knows the node's time.
    if (ui.at > ui.live.t + 1) show(null);
  });
}
document.addEventListener('visibilitychange', () => {
  // A hidden tab would keep its last sentence during an outage.
  document.title = 'quoit';
  heard = 0;
  if (ui.session) connect();
});

export async function logIn(proof) {
  try {
    await call('/v1/session', 'POST', proof);
    change({ form: {} });
    await connect();
    // A page without TLS cannot replace the cookie of a log-in with TLS.
    if (!ui.session && !ui.silent) edit({ error: 'The log-in was accepted, but its cookie was not. Allow cookies, and use https:// if you did before.' });
  } catch (error) {
    edit({ error: error.message });
    if (proof.link) connect();
  }
}
export const logOut = () => call('/v1/session', 'DELETE').then(leave, (error) => {
  if (error.status !== 401) change({ note: 'The log-out has failed, so you may still be logged in. Try again.' });
  lost(error);
});

/** The stretch of time that the bar and the charts cover, with its samples and events. */
export function recent() {
  const to = ui.live.t, oldest = ui.live.oldest ?? to;
  const from = Math.min(to - 60, Math.max(oldest, Math.min(to - ui.range, (ui.at ?? to) - 60, ui.at && ui.from || to)));
  const step = Math.ceil((to - from) / 400), since = `from=${Math.floor((from - 5) / 10) * 10}`;
  const rows = ask('history', `/v1/history?${since}&step=${step}`, Math.min(10, Math.max(2, step))).data ?? { t: [] };
  const events = (name, filter) => ask(name, `/v1/events?${since}&${filter}`, 30, filter).data?.events ?? [];
  // One failure can change hundreds of leaders, which must not displace the other events.
  const told = events('events', 'kind=seen,dead,join,removed,split,merge,job,setting,start,stop,note&limit=5000').filter((e) => e.text);
  // A silent node cannot be asked about one shard, so the view picks from the changes of all.
  const all = events('leaders', 'kind=leader'), leaders = (shard) => (ui.silent ? all : events('own', `kind=leader&shard=${shard}`));
  // An outage may be older than `from`.
  const seen = ask('seen', '/v1/events?kind=seen,start', 30).data?.events ?? [];
  return { from, to, rows, leaders, told, seen, x: (t) => 100 * Math.max(0, Math.min(1, (t - from) / (to - from))) };
}

/** Why the events under `name` are not known; empty if they are. */
export function whyUnknown(name) {
  const known = answers.get(ui.silent && name === 'own' ? 'leaders' : name);
  if (!known || known.subject !== known.wanted) return 'Loading…';
  return known.data ? '' : known.error;
}

// The address holds the view and the moment, so a link shows a colleague the same thing.
export const link = (view, id = '') => `#/${view}${id === '' ? '' : `/${encodeURIComponent(id)}`}${
  ui.at === null ? '' : `?at=${new Date(ui.at * 1000).toISOString().slice(0, 19)}Z`}`;
export const go = (view, id) => { location.hash = link(view, id); };

let loading = false, writing;
async function loadPast() {
  if (loading || ui.at === null) return;
  const { at } = ui;
  loading = true;
  try {
    change({ past: prepare(await call(`/v1/overview?at=${at}`)), note: '' });
  } catch (error) {
    if (ui.at === at && error.status !== 401) change({ at: null, playing: false, note: error.message });
  }
  loading = false;
  if (ui.at !== at) loadPast();
}

/** Show a moment in every view; null is now. */
export function show(t, playing = false, from = 0) {
  const { live } = ui, at = t === null || t > live?.t ? null : Math.max(Math.ceil(live?.oldest ?? 0), Math.round(t));
  change({ at, from, playing: playing && at !== null, note: '', past: at === null ? null : frame() });
  loadPast();
  // Browsers limit how often a page may change its address.
  clearTimeout(writing);
  const { hash } = location;
  writing = setTimeout(() => location.hash === hash && history.replaceState(null, '', link(ui.view, ui.id)), 200);
}
/** The first moment whose frame shows what an event tells. */
export const after = (event) => Math.ceil(event.t) + 1;
export function step(way) {
  const moments = recent().told.map(after).filter((t) => t <= ui.live.t), now = ui.at ?? Infinity;
  show(way < 0 ? moments.findLast((t) => t < now) ?? ui.at : moments.find((t) => t > now) ?? null);
}
export const play = () => show(ui.at ?? recent().from, !ui.playing);
setInterval(() => {
  if (ui.playing && ui.live && !loading) show(ui.at + Math.min(5, Math.ceil((ui.live.t - recent().from) / 120)), true);
}, 250);

export function readAddress() {
  const [, view = 'overview', id = '', at] = location.hash.match(/^#\/(\w+)(?:\/([^?]*))?(?:\?at=(.*))?/) ?? [];
  const form = view === ui.view && view === 'data' ? { search: ui.form.search } : {};
  expire('value');
  // Answers from an earlier visit can be hours old, and would pass for the present.
  if (view !== ui.view && !ui.silent) for (const name of ownAnswers(view)) answers.delete(name);
  change({ view, id: new URLSearchParams(`id=${id}`).get('id'), form, marked: null });
  show(Date.parse(at) / 1000 || null);
}
