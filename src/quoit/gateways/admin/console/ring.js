// The ring: the slots lie around it, cut into shards, and each track is a node. In a large cluster a track
// is a zone or a group of nodes, and a sector is several shards.
import { html } from './render.js';
import { edit, go, link, ui } from './state.js';
import { SLOTS, bytes, count, list, shardOf, short, slotOf, some, sum, verb, whole } from './model.js';
import { Command, Field, Head, Moves, Shard, mark, tense } from './parts.js';

export const TRACKS_MAX = 12, SECTORS_MAX = 64;
const SEAM = 0.17, INNER = 104, OUTER = 236, TURN = 2 * Math.PI;
const angle = (slot) => SEAM + (slot / SLOTS) * (TURN - 2 * SEAM);
const point = (a, r) => `${(300 + r * Math.sin(a)).toFixed(1)} ${(300 - r * Math.cos(a)).toFixed(1)}`;
const arc = (a, b, r) => `M${point(a, r)}A${r} ${r} 0 ${+(b - a > Math.PI)} 1 ${point(b, r)}`;
const wedge = (a, b, r, q) => `${arc(a, b, q)}L${point(b, r)}A${r} ${r} 0 ${+(b - a > Math.PI)} 0 ${point(a, r)}Z`;
const chunks = (items, size) => [...Map.groupBy(items, (_, i) => Math.floor(i / size)).values()];

/** {kind, tracks: [{name, nodes}]}, with few enough tracks to tell them apart. */
export function tracksOf(f) {
  if (f.nodes.length <= TRACKS_MAX) return { kind: 'node', tracks: f.nodes.map((n) => ({ name: n.name, nodes: [n] })) };
  const zones = [...Map.groupBy(f.nodes, (n) => n.zone || 'none')].map(([name, nodes]) => ({ name, nodes }))
    .sort((a, b) => a.name.localeCompare(b.name));
  if (zones.length > 1 && zones.length <= TRACKS_MAX) return { kind: 'zone', tracks: zones };
  return { kind: 'group', tracks: chunks(f.nodes, Math.ceil(f.nodes.length / 6)).map((nodes) => ({ name: `${nodes[0].name}…`, nodes })) };
}

function layout(f) {
  const { kind, tracks } = tracksOf(f), pitch = Math.min(34, (OUTER - INNER) / tracks.length), radius = new Map();
  tracks.forEach((track, i) => {
    track.r = OUTER - (i + 0.5) * pitch;
    for (const n of track.nodes) radius.set(n.id, track.r);
  });
  const size = f.shards.length > SECTORS_MAX ? Math.ceil(f.shards.length / 48) : 1;
  const sectors = chunks(f.shards.toSorted((a, b) => a.lo - b.lo), size).map((shards) => {
    const members = shards.flatMap((s) => s.members.filter((m) => m.node !== s.copy?.node)
      .map((m) => ({ r: radius.get(m.node), leads: m.node === s.leader, up: f.node(m.node).up })));
    const arcs = [...Map.groupBy(members, (m) => m.r)].filter(([r]) => r).map(([r, held]) => (
      { r, leads: sum(held, (m) => m.leads) / shards.length, up: sum(held, (m) => m.up) / held.length }));
    const [first] = shards, stuck = sum(shards, (s) => s.stuck), one = shards.length === 1;
    const state = one ? first.leader ? `${f.node(first.leader).name} leads` : 'no leader' : stuck ? `${stuck} stopped` : 'all led';
    return { shards, arcs, stuck, state, one, lo: first.lo, hi: shards.at(-1).hi, ops: sum(shards, (s) => s.ops) };
  });
  return { kind, tracks, sectors, pitch, radius, inner: OUTER - tracks.length * pitch, busiest: Math.max(100, ...sectors.map((s) => s.ops)) };
}

function Sector(f, sector, i, chosen) {
  const { pitch, radius, inner, busiest, sectors } = f.ring, { shards, lo, hi, one } = sector;
  const gap = Math.min(0.011, (angle(hi + 1) - angle(lo)) / 4), a = angle(lo) + gap, b = angle(hi + 1) - gap, middle = (a + b) / 2;
  const bar = 3 + 40 * sector.ops / busiest, only = radius.get(ui.marked?.node);
  const open = () => (one ? go('shard', shards[0].id) : go('shards', `${lo}-${hi}`));
  const keys = (e) => {
    const way = { ArrowRight: 1, ArrowDown: 1, ArrowLeft: -1, ArrowUp: -1 }[e.key];
    if (e.key === 'Enter') open();
    if (!way) return;
    e.preventDefault();
    [...e.target.parentNode.querySelectorAll('.sector')].at((i + way) % sectors.length).focus();
  };
  const Copying = ({ node, from, over }) => {
    const to = radius.get(node), start = radius.get(from) ?? to;
    return to && html`<path class="copying" d=${arc(a, b, to)} /><path class="leads" d=${arc(a, a + (b - a) * over, to)} stroke-width=${pitch * 0.3} />
      <path class="route" d="M${point(middle, start)}L${point(middle, to)}" /><circle class="parcel" r="5" transform="translate(${point(middle, start + (to - start) * over)})" />`;
  };
  return html`<g key=${lo} class="sector ${!!sector.stuck && 'bad'} ${i === chosen && 'on'}" role="link" tabindex=${i === Math.max(0, chosen) ? 0 : -1}
      aria-label="${one ? `shard ${shards[0].id}` : `${shards.length} shards from slot ${lo}`}: ${sector.state}" onclick=${open} onkeydown=${keys}
      onmouseenter=${mark({ sector: i })} onmouseleave=${mark(null)}>
    <path class="ground" d=${wedge(a - gap * 0.7, b + gap * 0.7, inner, OUTER)} />
    ${sector.arcs.map(({ r, leads, up }) => html`<g class=${only && only !== r ? 'dim' : null}>
      ${up > 0 && html`<path class=${leads ? 'leads' : 'follows'} d=${arc(a, a + (b - a) * up, r)} stroke-width=${pitch * (0.18 + 0.44 * leads)} />`}
      ${up < 1 && html`<path class="lost" d=${arc(a + (b - a) * up, b, r)} stroke-width=${one ? 1.5 : pitch * 0.3} />`}</g>`)}
    ${shards.filter((s) => s.copy).slice(0, 1).map((s) => Copying(s.copy))}
    ${sector.stuck ? html`<path class="alarm" d=${wedge(a, b, OUTER + 3, OUTER + 10)} />`
    : html`<path class="load ${shards.includes(f.hot) && 'hot'}" d=${arc(a, b, OUTER + 5 + bar / 2)} stroke-width=${bar} />`}
    ${one && b - a > 0.13 && html`<text class="number" transform="translate(${point(middle, inner - 13)})" dy="4">${shards[0].id}</text>`}</g>`;
}

export function Ring(f, slot) {
  const { tracks, sectors, kind, inner } = f.ring ??= layout(f);
  const chosen = ui.marked?.sector ?? sectors.findIndex((s) => s.lo <= slot && slot <= s.hi), said = sectors[chosen];
  const stuck = sum(sectors, (s) => s.stuck), moving = sum(f.shards, (s) => !!s.copy);
  const lines = said ? [said.one ? 'shard' : 'shards', said.one ? said.shards[0].id : said.shards.length, said.state,
    `${short(said.ops)}/s, ${bytes(said.shards.some((s) => s.bytes == null) ? null : sum(said.shards, (s) => s.bytes))}`]
    : ['', whole(stuck || f.shards.length), verb(stuck || f.shards.length, 'shard', 'shards'), stuck ? 'stopped' : moving ? `${moving} moving` : ''];
  const focus = (e) => mark({ sector: [...e.currentTarget.querySelectorAll('.sector')].indexOf(e.target) })();
  return html`<div class="ring-box" onkeyup=${focus}><svg class="ring" viewBox="0 0 600 600" role="group" aria-label="Ring; the arrow keys go round">
    ${tracks.map((t) => html`<path class="track" d=${arc(SEAM, TURN - SEAM, t.r)} />`)}
    ${sectors.map((sector, i) => Sector(f, sector, i, chosen))}
    ${tracks.map(({ name, r, nodes }) => html`<text class="name ${kind === 'node' && !nodes[0].up && 'away'} ${(name.length > 4 || tracks.length > 8) && 'long'}"
      x="300" y=${304.5 - r}>${name.length > 7 ? `…${name.slice(-6)}` : name}</text>`)}
    ${slot !== undefined && html`<path class="pointer" d="M${point(angle(slot), inner)}L${point(angle(slot), 290)}" /><circle class="pin" r="5" transform="translate(${point(angle(slot), 290)})" />`}
    <g class="centre ${!!(said ? said.stuck : stuck) && 'bad'}" aria-hidden="true">
      ${lines.map((line, i) => html`<text class=${i === 1 ? 'big' : null} x="300" y=${[262, 304, 328, 348][i]}>${line}</text>`)}</g></svg></div>`;
}

export function RingView(f) {
  const { key } = ui.form, slot = key ? slotOf(key) : undefined, shard = key && shardOf(f, slot), ring = Ring(f, slot);
  const moving = f.shards.filter((s) => s.copy), thin = f.having('thin').length, copies = new Set(f.shards.map((s) => s.voters.length));
  const grave = f.truth.level === 'bad' || f.shards.some((s) => s.stuck), observers = sum(f.here, (n) => n.observer), nodes = f.here.length - observers;
  const say = grave ? f.truth.say : thin ? `${some(thin, f, 'lacks', 'lack')} a replica.`
    : moving.length ? `${count(moving.length, 'replica')} ${verb(moving.length, 'is', 'are')} moving.`
      : `Each key is on ${nodes === 1 ? 'one node' : `${list([...copies].sort(), 'or')} of ${nodes} nodes`}${observers ? ` and ${count(observers, 'observer')}` : ''}.`;
  const followers = shard && shard.voters.filter((m) => m.node !== shard.leader).map((m) => f.node(m.node).name);
  const more = `A key's hash gives its place on the ring. Shards are stretches of it, and each track is a ${f.ring.kind}.${
    f.ring.sectors[0]?.one ? '' : ' Each sector has several shards: open it to see them.'}`;
  return html`<div class="ring-page"><div class="side">${Head({ level: grave && f.truth.level, say, more })}
    ${Field('Where is this key?', key, (text) => edit({ key: text }), 'user:1041')}
    <p class="answer" aria-live="polite">${shard ? html`In database 0, <bdi class="mono">${key}</bdi> is in slot ${slot}, so in ${Shard(shard.id)}: ${
    tense(shard.leader ? `${f.node(shard.leader).name} leads it${followers.length ? `, followed by ${list(followers)}` : ''}.` : 'it has no leader.')}`
    : 'Type a key, and the hand shows its place. Nothing is sent.'}</p>
    ${moving.length > 0 && html`<h2>Moving</h2>${Moves(moving.map((s) => ({ ...s.copy, shard: s.id, to: s.copy.node })))}`}
    <h2>Reading it</h2><ul class="legend">${Object.entries({ leads: 'leads', follows: 'follows', copying: 'is being copied', lost: 'cannot be reached', load: 'commands a second' })
    .map(([look, text]) => html`<li><i class=${look} />${text}</li>`)}</ul>
    <p><a href=${link('shards')}>The same as a table</a></p>${Command('quoit ring show')}</div><div class="big-ring">${ring}</div></div>`;
}
