// The views of the cluster. Each begins with a sentence that answers the question that people open it with.
import { html } from './render.js';
import { ask, call, change, edit, expire, isNow, link, may, recent, ui } from './state.js';
import { aboutDamage, bytes, count, ms, noAnswer, promises, quoted, remedy, short, span, sum, verb, whole } from './model.js';
import {
  Act, Chart, Choice, Command, Copy, Events, Facts, Field, Glyph, Head, Lane, Moves, Node, Paged, Problem, Progress,
  Shard, State, Table, Ticks, dated, lasting, moment, stretches,
} from './parts.js';
import { Ring, SECTORS_MAX, TRACKS_MAX, tracksOf } from './ring.js';

const until = (events) => events.filter((e) => e.text && e.t <= moment()).reverse();
const Filter = (hint, text) => Field('Filter', text, (filter) => edit({ filter, page: 0 }), hint);
const urgent = (nodes) => nodes.toSorted((a, b) => a.up - b.up || (a.word === 'live') - (b.word === 'live') || a.may_stop - b.may_stop);
// A node that the cluster knows only as 0.0.0.0 runs on the machine that has served this page.
const host = (n) => (['0.0.0.0', '::'].includes(n.host) ? location.hostname : n.host.includes(':') ? `[${n.host}]` : n.host);
const mayStop = (n) => (n.may_stop ? 'yes' : html`<strong>no</strong>${n.stops > 0 && `, ${count(n.stops, 'shard')} would stop`}`);

/** Links to the consoles of other nodes. */
export const Others = (f) => f.nodes.filter((n) => n.id !== f.asked && n.admin_port && n.state !== 'dead').sort((a, b) => b.up - a.up).slice(0, 5)
  .map((n) => html` <a class="id" href="${location.protocol}//${host(n)}:${n.admin_port}/${link(ui.view, ui.id)}">${n.name}</a>`);

function Strip(f, n) {
  if (f.shards.length > SECTORS_MAX) return `leads ${n.leads ?? 0} of ${n.shards.length}`;
  const look = (s) => (s.copy?.node === n.id ? 'copy' : !n.shards.includes(s) ? 'none' : !n.up ? 'lost' : s.stuck ? 'stuck' : s.leader === n.id ? 'leads' : 'follows');
  return html`<span class="strip" role="img" aria-label="leads ${n.leads ?? 0} of ${n.shards.length}">${f.shards.map((s) => html`<i class=${look(s)} title="shard ${s.id}" />`)}</span>`;
}

const NodeTable = (f, nodes, full) => Table('Nodes',
  ['node', 'state', 'its shards|wide', 'commands/s|num roomy', ...full ? ['zone|wide', 'data|num wide', 'free|num wide', 'log sync|num wide'] : [], isNow() ? 'may it stop now?' : 'could it stop?'],
  nodes.map((n) => ({ key: n.id, marks: !full && { node: n.id }, cells: [Node(n.id), State(n), Strip(f, n), whole(n.up ? n.ops : null),
    ...full ? [n.zone || '–', bytes(n.bytes), bytes(n.free), ms(n.up ? n.fsync : null)] : [],
    n.up ? mayStop(n) : html`<span class="soft">${n.since ? `silent for ${span(f.t - n.since)}` : 'silent'}</span>`] })), 'nodes');

function Zones(f) {
  const { kind, tracks } = tracksOf(f), odd = urgent(f.nodes).filter((n) => n.word !== 'live').slice(0, 5);
  return html`${odd.length > 0 && NodeTable(f, odd)}${Table('Zones', [kind, 'live|num', 'nodes|wide', 'commands/s|num'], tracks.map(({ name, nodes }) => ({
    key: name, marks: { node: nodes[0].id }, cells: [html`<a class="id" href=${link('nodes', kind === 'zone' ? nodes[0].zone : '')}>${name}</a>`, `${sum(nodes, (n) => n.up)} of ${nodes.length}`,
      html`<span class="dots">${nodes.map((n) => html`<i class=${n.up ? null : 'lost'} title=${n.name} />`)}</span>`, whole(sum(nodes, (n) => n.up * n.ops))] })))}`;
}

const FAULTS = { running: { kill: 'Kill', pause: 'Pause', cut: 'Cut off' }, killed: { start: 'Start' }, paused: { resume: 'Resume' }, cut: { heal: 'Reconnect' } };
function Demo() {
  if (!ui.session.demo || ui.at !== null) return null;
  const cause = (name, fault) => call(`/v1/demo/${name}/${fault}`, 'POST', {}).then(() => '', (error) => error.message)
    .then((error) => { expire('demo'); edit({ error }); });
  return html`<section class="demo"><h2>This is a demo: break it</h2><ul>${ask('demo', '/v1/demo', 2).data?.nodes.map(({ name, state }) => html`<li key=${name}><b>${name}</b>
    ${Object.entries(FAULTS[state]).map(([fault, text]) => html`<button class="plain" aria-label="${text} ${name}" onclick=${() => cause(name, fault)}>${text}</button>`)}</li>`)}</ul>${Problem(ui.form.error)}</section>`;
}

const jobTitle = (j) => ({ rebuild: `Rebuilding what ${j.node} held`, decommission: `Emptying ${j.node}`, revert: 'Moving replicas back', rebalance: 'Evening out the data' }[j.kind] ?? j.kind);
const jobShare = (j) => (j.state === 'done' ? 1 : (j.done + sum(j.now_moves ?? [], (m) => m.over)) / j.steps || 0);

export function Overview(f) {
  const time = recent(), more = f.truth.alone && isNow() && html`Other consoles:${Others(f)}`;
  return html`<div class="hero"><div>${Head({ ...f.truth, more })}
      ${f.running.map((j) => html`<a class="job-line" href=${link('jobs')}><span><b>${jobTitle(j)}</b> ${j.done} of ${count(j.steps, 'step')}${j.eta_s > 0 && `, about ${span(j.eta_s)} left`}</span>${Progress(jobShare(j))}</a>`)}
      ${f.nodes.length > TRACKS_MAX ? Zones(f) : NodeTable(f, f.nodes)}${Demo()}
      <h2>What happened</h2>${Events(until(time.told).slice(0, f.nodes.length > 5 ? 3 : 5))}</div><div class="see">${Ring(f)}</div></div>
    <div class="charts">${Chart(time, { title: 'Writes a second', note: `sent by clients, and ${whole(f.rates.reads)} reads`, of: 'writes', format: whole, axis: short })}
      ${Chart(time, { title: 'Slowest 1 % of commands', note: f.rates.p50 != null && `median ${ms(f.rates.p50)}`, of: 'p99', format: ms, log: true })}</div>
    <h2>What quoit promises</h2><ul class="promises">${promises(f).map(([what, level, why]) => html`<li class=${level}>${Glyph(level)}
        <span><b>${what}</b><small>${why}</small></span><em>${{ good: 'held', warn: 'at risk', bad: 'broken' }[level]}</em></li>`)}</ul>`;
}

function Hearing(f) {
  const nodes = f.here, knows = (n) => n.up && n.hears;
  if (nodes.length > TRACKS_MAX) {
    const up = nodes.filter(knows);
    f.deaf ??= up.flatMap((n) => { const heard = new Set(n.hears); return up.filter((m) => m !== n && !heard.has(m.id)).map((m) => [n, m]); });
    return html`<p>${f.deaf.length ? `Broken links between live nodes: ${whole(f.deaf.length)}.` : 'No live node reports a broken link to another.'}</p>
      <ul>${f.deaf.slice(0, 12).map(([n, m]) => html`<li>${Node(n.id)} does not hear ${Node(m.id)}</li>`)}</ul>`;
  }
  const cell = (n, m) => (n === m ? '' : !knows(n) ? html`<span class="soft">unknown</span>` : !n.hears.includes(m.id)
    ? html`<span class="no">${Glyph('unreachable')} no</span>` : n.trips?.[m.id] == null ? 'yes' : ms(n.trips[m.id]));
  return html`<p class="soft">With the time of a round trip. A row that differs from its column shows a link that works one way only.</p>
    ${Table('Who hears whom', ['node', ...nodes.map((n) => n.name.replaceAll('|', ''))], nodes.map((n) => ({ cells: [`${n.name} hears`, ...nodes.map((m) => cell(n, m))] })), 'hears')}`;
}

export function NodesView(f) {
  const many = f.nodes.length > TRACKS_MAX, filter = ui.form.filter ?? ui.id, total = f.here.length;
  const nodes = many ? urgent(f.nodes).filter((n) => `${n.name} ${n.zone} ${n.word}`.includes(filter)) : f.nodes;
  const say = f.silent.length ? noAnswer(f.silent) : total === 1 ? 'The only node answers.' : `${total === 2 ? 'Both' : `All ${total}`} nodes answer.`;
  return html`${Head({ level: f.silent.length > 0 && 'warn', say, more: many && 'Those that need you come first.' })}${many && Filter('a name, zone or state', filter)}
    ${Paged(nodes, (page) => NodeTable(f, page, true))}${Command('quoit node ls')}${total > 1 && html`<h2>Who hears whom</h2>${Hearing(f)}`}`;
}

function NodeLane(time, n, name = n.name) {
  const born = time.told.find((e) => e.kind === 'join' && e.node === n.id)?.t ?? ui.live.oldest;
  const now = ui.live.node(n.id).seen, to = (!now && time.told.findLast((e) => e.kind === 'removed' && e.node === n.id)?.t) || time.to;
  const events = time.seen.filter((e) => (now || e.t < to) && (!e.seen || e.node === n.id)), changes = [];
  events.forEach(({ t, seen }, i) => {
    // An event without `seen` is a start. Some seconds later, the node tells only of those that are not live.
    const last = changes.at(-1)?.text ?? 'live', next = events[i + 1] ?? { t: to, seen: now };
    const text = seen ?? (t > born && next.t - t < 15 && (next.seen ?? last) !== 'live' ? 'unknown' : 'live');
    if (seen || text !== last) changes.push({ t, text, look: text });
  });
  const first = changes.length ? changes[0].text !== 'live' && 'live' : now ?? n.seen;
  return Lane(time, name, lasting({ to }, [...first ? [{ t: born ?? time.from, text: first, look: first }] : [], ...changes]));
}

/** "its only shard", "2 of its 3 shards". */
const ofIts = (n, total, word) => (total === 1 ? `its only ${word}` : `${whole(n)} of its ${count(total, word)}`);

/** What becomes of the shards of a node that does not answer. */
function without({ shards }) {
  const cut = sum(shards, (s) => s.state === 'cut' || s.blocked), n = cut || sum(shards, (s) => s.stuck);
  const which = ofIts(n, shards.length, 'shard').replace('its only', 'Its only');
  return cut ? `${which} ${verb(n, 'has', 'have')} stopped.` : n ? `${which} ${verb(n, 'is', 'are')} electing a leader.`
    : `${verb(shards.length, `${which} goes`, 'Its shards go')} on without it.`;
}

export function NodeView(f) {
  const n = f.nodes.find((one) => one.name === ui.id), time = recent();
  if (!n) return Head({ say: `The cluster has no node ${ui.id}.` });
  const node = n.name, held = n.shards.length, cut = n.shards.some((s) => s.state === 'cut' || s.blocked);
  const noVote = 'As an observer, it has no vote.', noShard = !held && 'It has no shard.';
  const head = n.state === 'joining' ? { say: `${node} is joining.`, rest: 'It has not connected yet.' }
    : n.state === 'dead' ? { say: `${node} is dead.`, rest: n.observer ? noVote : cut ? without(n)
      : held ? `${count(held, 'replica')} of it ${verb(held, 'has', 'have')} not been rebuilt elsewhere.` : 'Other nodes have its data.' }
      : !n.up ? { level: 'warn', say: n.since ? `${node} has been silent for ${span(f.t - n.since)}.` : noAnswer([n]),
        rest: noShard || without(n) }
        : n.damaged ? { level: 'warn', say: `${node} has damaged replicas.`, rest: 'They cannot vote.', advice: 'Keep its directory, bring back the nodes that do not answer, and check its disk.' }
        : n.may_stop ? { say: `${node} is ${n.word} and may be stopped.`, rest: n.observer ? noVote
          : noShard || `It ${held > 1 || n.leads ? 'leads' : 'does not lead'} ${ofIts(n.leads, held, 'shard')}.` }
          : n.observer ? { say: `${node} is ${n.word}.`, rest: noVote }
            : { level: 'warn', say: `${node} cannot be spared.`, rest: n.stops ? `${count(n.stops, 'shard')} would stop without it.` : 'The cluster has too few voters without it.' };
  const offset = n.id === f.asked || n.clock == null ? '–' : `${ms(Math.abs(n.clock))} ${n.clock < 0 ? 'behind' : 'ahead of'} ${f.node(f.asked).name}`;
  const Task = (title, text, command, ...acts) => html`<h2>${title}</h2><p>${text}</p>${command && Command(`quoit node ${command} ${quoted(node)}`)}<p class="pager">${acts}</p>`;
  return html`${Head(head)}<div class="two"><div>
      ${n.up && Facts({ 'commands a second': whole(n.ops), writes: whole(n.writes), reads: whole(n.reads), 'slowest 1 %': ms(n.p99), clients: whole(n.clients) }, 'line figures')}
      ${NodeLane(time, n, 'state')}${Ticks(time)}<h2>Its shards</h2>
      ${Paged(n.shards, (page) => html`<ul class="chips">${page.map((s) => html`<li class=${s.stuck ? 'bad' : s.leader === n.id ? 'leads' : null}><a href=${link('shard', s.id)}>${s.id}</a></li>`)}</ul>`, 120)}
      <p class="soft">${held ? 'Filled: it leads the shard. Dashed: the shard has stopped.' : 'None.'}</p>
      <h2>What happened to it</h2>${Events(until(time.told).filter((e) => e.node === n.id).slice(0, 20))}</div>
    <div>${Facts({ state: State(n), address: `${host(n)}:${n.resp_port}`, zone: n.zone || '–', version: n.version, data: bytes(n.bytes), free: bytes(n.free),
    memory: bytes(n.memory), 'log sync': ms(n.fsync), clock: offset, 'suspicion (phi)': n.phi?.toFixed(1) ?? '–' })}
      ${isNow() && [
    !n.up && Task('To bring it back', 'If it is frozen, send it SIGCONT. If it still runs, check its log and the network, and restart it if it hangs. '
      + 'Otherwise start it with its data, unless its log says that it was refused.'),
    !n.up && !n.observer && cut && Task('If its data are lost', 'Leave it stopped, and keep the directories of the others. quoit status says more.'),
    !n.up && !n.observer && held > 0 && !cut && !f.all && f.record && Task('If its data are lost',
      'With auto_join, start it with an empty directory. Otherwise turn rebalance off, join a new node (quoit node token), decommission this one, and turn rebalance on again.', 'decommission',
      Act('Decommission', { action: 'decommission', node }, `Decommission ${node}`)),
    n.state === 'dead' && !cut && Task('To forget it', 'Do this only if it will not return.', 'remove'),
    n.up && !(n.damaged && cut) && f.here.length > 1 && Task('To take it out of service',
      n.observer ? 'Decommission it, and then delete its directory. It needs no drain.' : 'Draining lets other nodes lead its shards. Decommissioning also moves its data away.',
      n.state === 'live' && !n.observer ? 'drain' : 'decommission',
      n.state === 'live' && Act('Drain', { action: 'drain', node }, `Drain ${node}`), Act('Decommission', { action: 'decommission', node }, `Decommission ${node}`)),
    ['draining', 'decommissioning'].includes(n.state) && Task('To use it again',
      n.observer ? 'It then follows every shard.' : 'It then keeps its replicas, and leads shards again.', 'recommission',
      Act('Recommission', { action: 'undrain', node }, `Recommission ${node}`)),
  ]}</div></div>`;
}

const ORDER = ['cut', 'electing', 'thin', 'moving', 'whole'];
const shardState = (s) => (s.state === 'whole' ? 'whole' : s.state === 'moving' ? `moving, ${Math.round(s.copy.over * 100)} %`
  : !s.leader ? 'no leader' : s.stuck ? 'no writes' : `${s.standing} of ${s.voters.length} replicas`);

export function ShardsView(f) {
  const filter = ui.form.filter ?? ui.id, slots = filter.match(/^(\d+)-(\d+)$/);
  const fits = (s) => (slots ? s.hi >= slots[1] && s.lo <= slots[2]
    : !filter || String(s.id) === filter || (!+filter && shardState(s).includes(filter)) || s.members.some((m) => f.node(m.node).name === filter));
  const shards = (f.sorted ??= f.shards.toSorted((a, b) => ORDER.indexOf(a.state) - ORDER.indexOf(b.state) || a.id - b.id)).filter(fits);
  const row = (s) => ({ key: s.id, look: s.stuck ? 'bad' : null, cells: [Shard(s.id),
    s.stuck || s.gone.length ? html`<span class="state ${s.stuck ? 'no' : 'warn'}">${Glyph(s.stuck ? 'bad' : 'warn')}${shardState(s)}</span>` : shardState(s),
    s.leader ? Node(s.leader) : '–', s.voters.filter((m) => m.node !== s.leader).map((m) => Node(m.node)), `${s.lo}–${s.hi}`, whole(s.term), whole(s.keys), bytes(s.bytes), whole(s.ops)] });
  return html`${Head({ level: f.truth.level, say: f.truth.say, more: f.shards.length > 1 && 'Those that need you come first.' })}
    ${(f.shards.length > 25 || filter) && Filter('a number, node, state, or slots as 0-99', filter)}
    ${Paged(shards, (page) => Table('Shards', ['shard', 'state', 'leader', 'followers', 'slots|num wide', 'term|num wide', 'keys|num wide', 'size|num wide', 'commands/s|num wide'], page.map(row)))}
    ${Command('quoit shard ls')}`;
}

export function ShardView(f) {
  const s = f.shards.find((one) => String(one.id) === ui.id), time = recent();
  if (!s) return Head({ say: `The cluster has no shard ${ui.id}.` });
  const lag = (m) => (m.index == null || s.commit == null ? null : Math.max(0, s.commit - m.index)), spread = Math.max(200, ...s.members.map(lag));
  const away = s.gone.length ? `${noAnswer(s.gone)} ` : '', late = s.voters.filter((m) => m.behind).length;
  const head = f.missing_founders?.length ? f.truth : s.state === 'cut' ? { level: 'bad', say: `Shard ${s.id} ${s.leader ? 'accepts no writes' : 'has no leader'}.`,
    rest: `${away}A write needs ${ofIts(s.needs, s.voters.length, 'replica')}.`, advice: remedy([s]) }
    : s.blocked ? { level: 'bad', say: `Shard ${s.id} has no leader.`, ...aboutDamage([s]) } : !s.leader ? { level: 'warn', say: `Shard ${s.id} is electing a leader.`, rest: `${away}Its commands wait.` }
      : { level: !!away && 'warn', say: `${f.node(s.leader).name} leads shard ${s.id}.`,
        rest: s.voters.length === 1 ? 'It has only one replica.' : `It has ${s.standing} of ${count(s.voters.length, 'replica')}, and a write needs ${s.needs}. ${
          away || (late ? `${late} ${verb(late, 'is', 'are')} catching up.` : '')}` };
  const leaders = time.leaders(s.id).filter((e) => e.shard === s.id)
    .map((e) => ({ ...e, text: e.node ? f.node(e.node).name : 'no leader', look: e.node ? 'led' : 'cut' }));
  const heir = !s.stuck && s.voters.find((m) => m.node !== s.leader && !m.behind && f.node(m.node).word === 'live');
  const free = f.nodes.filter((n) => n.word === 'live' && !n.observer && !n.shards.includes(s));
  const rows = s.members.map((m) => {
    const n = f.node(m.node), copy = s.copy?.node === m.node, width = copy ? s.copy.over : m.index == null ? 0 : 1 - 0.72 * lag(m) / spread;
    // The frame does not have the name of a removed node.
    const request = { action: 'move', shard: s.id, from: n.seen ? n.name : n.id, to: free[0]?.name };
    return { key: m.node, cells: [Node(m.node), !n.up ? State(n) : n.damaged?.includes(s.id) ? 'damaged' : m.role,
      html`<i class=${copy ? 'copy' : !n.up ? 'lost' : m.node === s.leader ? 'leads' : null} style=${{ width: `${100 * width}%` }} />`,
      whole(m.index), whole(lag(m)), ...may('operate') && free.length ? [s.voters.includes(m) && Act('Move', request, `Move shard ${s.id} from ${n.name}`)] : []] };
  });
  return html`${Head(head)}<div class="two"><div><h2>How far each replica is</h2>
      ${Table('Replicas', ['replica', 'role', 'log|wide bar', 'last index|num', 'behind|num', ...may('operate') && free.length ? ['action|num'] : []], rows)}
      <h2>Who led it</h2>${leaders.length > 0 && [Lane(time, 'leader', lasting(time, leaders)), Ticks(time)]}
      ${Events(until(leaders).slice(0, 20).map((e) => ({ ...e, text: `${e.text}${e.node && e.term ? `, term ${e.term}` : ''}${e.why ? `: ${e.why}` : ''}` })),
    'own', 'The leader has not changed in this time.')}</div>
    <div>${Facts({ slots: `${s.lo}–${s.hi}`, keys: whole(s.keys), size: bytes(s.bytes), 'commands a second': whole(s.ops), waiting: whole(s.pending),
    term: whole(s.term), 'commit index': whole(s.commit), 'log begins at': whole(s.first) })}${Command(`quoit shard info ${s.id}`)}
      ${isNow() && heir && html`<h2>To let another node lead</h2>${Command(`quoit shard leader ${s.id} --to ${quoted(f.node(heir.node).name)}`)}`}</div></div>`;
}

export function JobsView(f) {
  const running = f.running.length;
  return html`${Head({ say: running ? `${count(running, 'job')} ${verb(running, 'is', 'are')} running.` : 'No job is running.',
    more: 'Jobs move replicas when nodes come, leave or die. If you cancel one, what has moved stays.' })}
    ${f.jobs.toSorted((a, b) => b.id - a.id).map((j) => html`<article key=${j.id} class="job"><h2>${jobTitle(j)}<small>job ${j.id}, ${j.state}; began ${dated(j.begun_ms / 1000)}${
    j.ended_ms ? `, took ${span((j.ended_ms - j.begun_ms) / 1000)}` : j.eta_s > 0 && `, about ${span(j.eta_s)} left`}</small></h2>${Progress(jobShare(j))}
      <p><b>${j.done} of ${count(j.steps, 'step')}</b>, ${bytes(j.moved)} sent at ${bytes(j.rate)}/s. <span class="soft">${j.reason}</span></p>
      ${j.limited_by.length > 0 && html`<p class="soft">Held back by: ${j.limited_by.join('; ')}</p>`}${Moves(j.now_moves ?? [])}
      ${j.log.length > 0 && html`<details><summary>Log</summary><ol>${j.log.map(([t, text]) => html`<li><time>${dated(t / 1000)}</time> ${text}</li>`)}</ol></details>`}
      ${j.state === 'running' && isNow() && html`${Command(`quoit job cancel ${j.id}`)}<p>${Act('Cancel', { action: 'cancel', job: j.id }, `Cancel job ${j.id}`)}</p>`}</article>`)}
    ${Command('quoit job ls')}`;
}

export function HistoryView(f) {
  const time = recent(), { live } = ui, filter = ui.form.filter ?? '', troubled = new Set(time.seen.filter((e) => e.seen && e.t >= time.from).map((e) => e.node));
  const events = time.told.filter((e) => e.text.includes(filter));
  // Only the event of its removal still has the name of a node that is in neither frame.
  const removed = time.told.filter((e) => e.kind === 'removed' && e.t > time.from).slice(-TRACKS_MAX)
    .map((e) => ({ id: e.node, name: e.text.replace(/^the former | was removed.*/g, ''), seen: 'live', up: true }));
  const all = [...live.nodes, ...f.nodes, ...removed].filter((n, i, nodes) => nodes.findIndex((m) => m.id === n.id) === i);
  const nodes = live.nodes.length > TRACKS_MAX ? urgent(all).filter((n) => !n.up || troubled.has(n.id)).slice(0, TRACKS_MAX) : all;
  const jobs = live.jobs.map((j) => ({ from: j.begun_ms / 1000, to: j.ended_ms / 1000 || time.to, text: j.kind, look: 'led' }));
  return html`${Head(ui.at === null ? { timeless: true, say: `What happened since ${dated(time.from).slice(0, -3)}.`, rest: 'Click a time, or drag the bar below: every view then shows that moment.' }
    : { ...f.truth, more: html`<a href=${link('ring')}>See it on the ring</a>` })}
    ${nodes.map((n) => NodeLane(time, n))}${Lane(time, 'no leader', stretches(time, 'lost', 'cut'))}${Lane(time, 'jobs', jobs)}${Ticks(time)}
    <h2>Events</h2><div class="fields">${Filter('n2', filter)}
      ${Choice('Look back', ui.range, [[300, '5 minutes'], [3600, '1 hour'], [604800, 'as far as kept']], (range) => change({ range: +range, from: 0 }))}
      ${Copy(events.map((e) => `- ${dated(e.t)} ${e.text}`).join('\n'), 'Copy as notes for the post-mortem')}</div>
    ${Paged(events.toReversed(), Events, 50)}`;
}

const plain = (value) => (typeof value === 'boolean' ? value ? 'on' : 'off' : String(value ?? ''));
function Settings(label, settings, last, cell) {
  const say = (name, value) => (/bytes/.test(name) && value >= 2 ** 20 ? `${+(value / 2 ** 20).toFixed(1)} MiB` : plain(value) || '–');
  return Table(label, ['name|mono', 'value|value', 'default|wide soft value', 'what it does|text', ...last ? [last] : []], settings.map((s) => ({ key: s.name, cells: [s.name,
    plain(s.value) === plain(s.default) ? say(s.name, s.value) : html`<b><span class="dot" role="img" aria-label="changed" />${say(s.name, s.value)}</b>`,
    say(s.name, s.default), s.text.split('`').map((part, i) => (i % 2 ? html`<code>${part}</code>` : part)), ...last ? [cell(s)] : []] })), 'settings');
}

export function SettingsView() {
  const f = ui.live, { data, error } = ask('settings', '/v1/settings/described', 5), me = f.node(f.asked).name;
  const changed = data?.cluster.filter((s) => plain(s.value) !== plain(s.default)).length;
  const Change = (s) => Act('Change', { action: 'set', name: s.name, value: plain(s.value) }, `Change ${s.name}`, 'admin');
  return html`${Head({ timeless: true, level: !f.record && 'warn',
    say: !data ? 'Settings of the cluster.' : changed ? `${count(changed, 'setting')} of the cluster ${verb(changed, 'differs', 'differ')} from the default.` : 'The cluster has its default settings.',
    rest: ui.at !== null ? 'These are the settings of now.' : f.record ? 'They hold for all nodes.' : "They cannot be changed now, because the cluster's record has no leader." })}
    ${Problem(error)}${data && html`${Settings('Settings of the cluster', data.cluster, f.record && may('admin') && 'action|num', Change)}${Command('quoit settings')}
      <h2>Settings of ${me}</h2><p class="soft">The node reads them when it starts.</p>${Settings('Settings of the node', data.node, 'from|soft', (s) => s.source)}`}`;
}
