// What the views are made of: the first sentence, states, commands, tables, events, charts and lanes.
import { html } from './render.js';
import { after, change, edit, frame, isNow, link, may, show, ui, whyUnknown } from './state.js';
import { clock, inThePast, whole } from './model.js';

export const tense = (text) => (isNow() ? text : inThePast(text));
export const moment = () => ui.at ?? ui.live.t;
/** A time, with its date if it could be taken for one of the last 24 hours. */
export const dated = (t) => (ui.live.t - t < 86400 && ui.live.t - t > -60 ? clock(t) : `${new Date(t * 1000).toISOString().slice(0, 10)} ${clock(t)}`);

/** In the past the sentence says so, and gives no advice. Its frame may be much older than the chosen moment. */
export function Head({ level, say, rest = '', advice, more, timeless }) {
  const past = !timeless && !isNow();
  const start = past && say.replace(/^(All|Both|The|No|Each|Shard|Replicas)\b/, (word) => word.toLowerCase());
  return html`<header class="head ${level}"><h1 tabindex="-1">${past ? `At ${dated(frame().t)}, ${inThePast(start)}` : say}</h1>
    <p>${past ? inThePast(rest) : rest} ${!past && advice && html`<b>${advice}</b>`} ${more}</p></header>`;
}

const CROSSED = 'M8 2a6 6 0 1 0 .01 0M5.5 5.5l5 5m0-5l-5 5', DISC = 'M8 4a4 4 0 1 0 .01 0';
const SHAPES = {
  live: DISC, joining: DISC, unreachable: CROSSED, dead: 'M3 3l10 10M13 3L3 13', info: 'M8 6.5a1.5 1.5 0 1 0 .01 0',
  good: 'M3 8.5l3.5 3.5L13 4.5', bad: 'M8 3l6 10.5H2z', warn: 'M8 2.5l6 5.5-6 5.5L2 8z',
};
/** A state is always a shape and a word; the colour only repeats them. */
export const Glyph = (is) => html`<svg class="glyph ${is}" viewBox="0 0 16 16" aria-hidden="true"><path d=${SHAPES[is] ?? SHAPES.warn} /></svg>`;
export const State = (n) => html`<span class="state ${n.word}">${Glyph(n.word)}${n.word}${n.observer && ', observer'}</span>`;
export const mark = (marked) => () => change({ marked });
/** A link to a node. A removed one is not in the frame, and has no page. */
export function Node(id) {
  const { name, seen } = frame().node(id);
  return html`<a class="id" href=${seen && link('node', name)}>${name}</a>`;
}
export const Shard = (id) => html`<a class="id" href=${link('shard', id)}>shard ${id}</a>`;
export const Progress = (over) => html`<progress max="1" value=${over || 0} aria-label="Progress" />`;
export const Moves = (moves) => html`<ul class="moves">${moves.slice(0, 8).map((m) => html`<li>
  ${Shard(m.shard)} ${!!m.from && html`from ${Node(m.from)}`} ${!!m.to && html`to ${Node(m.to)}`}${Progress(m.over)}</li>`)}</ul>`;
export const Facts = (facts, kind) => html`<dl class=${kind}>${Object.entries(facts).map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}</dl>`;
export const Problem = (text) => text && html`<p class="no" role="alert">${text}</p>`;
export const Button = (text, onclick, disabled) => html`<button type="button" class="plain" disabled=${!!disabled} onclick=${onclick}>${text}</button>`;
export const Field = (label, value, take, hint) => html`<label class="field">${label}
  <input value=${value ?? ''} placeholder=${hint} spellcheck="false" autocomplete="off" oninput=${(e) => take(e.target.value)} /></label>`;
export const Choice = (label, value, options, take) => html`<label class="field">${label}
  <select value=${value} onchange=${(e) => take(e.target.value)}>${options.map(([is, text]) => html`<option key=${is} value=${is}>${text}</option>`)}</select></label>`;
/** A button that opens the preview of an action, for users who may act. */
export const Act = (text, request, title, right = 'operate') => may(right) && html`<button class="plain" aria-label=${title}
  onclick=${() => change({ dialog: { kind: 'act', title, request } })}>${text}…</button>`;

export function Copy(text, label, name = label) {
  const copy = () => navigator.clipboard.writeText(text).then(() => {
    change({ copied: text });
    setTimeout(change, 1500, { copied: '' });
  });
  // Browsers offer the clipboard only over TLS and on this machine.
  return navigator.clipboard && html`<button type="button" class="plain" aria-label=${name} onclick=${copy}>${ui.copied === text ? 'Copied' : label}</button>`;
}
export const Command = (text) => html`<div class="command"><code>${text}</code>${Copy(text, 'Copy', `Copy ${text}`)}</div>`;

/** A table that scrolls if it is too wide. A column is "title" or "title|classes"; a row is {key, cells}. */
export function Table(label, columns, rows, kind) {
  const heads = columns.map((column) => column.split('|'));
  return html`<div class="scroll" tabindex="0" role="group" aria-label=${label}><table class=${kind}>
    <thead><tr>${heads.map(([title, look]) => html`<th scope="col" class=${look}>${title}</th>`)}</tr></thead>
    <tbody>${rows.map((row) => html`<tr key=${row.key} class=${row.look} onmouseenter=${row.marks && mark(row.marks)} onmouseleave=${row.marks && mark(null)}>
      ${row.cells.map((cell, i) => (i ? html`<td class=${heads[i][1]}>${cell}</td>` : html`<th scope="row" class=${heads[0][1]}>${cell}</th>`))}</tr>`)}</tbody></table></div>`;
}

/** One page of a long list, with buttons for the others. */
export function Paged(items, draw, size = 25) {
  const last = Math.max(0, Math.ceil(items.length / size) - 1), page = Math.min(ui.form.page ?? 0, last), first = page * size;
  return html`${draw(items.slice(first, first + size))}${last > 0 && html`<p class="pager">
    ${Button('Previous', () => edit({ page: page - 1 }), !page)}${Button('Next', () => edit({ page: page + 1 }), page === last)}
    <span class="soft">${whole(first + 1)} to ${whole(Math.min(items.length, first + size))} of ${whole(items.length)}</span></p>`}`;
}

export const Events = (items, name = 'events', none = 'Nothing in this time.') => (items.length ? html`<ol class="events">${items.map((e) => html`<li key=${e.id} class="${e.level} ${e.t > moment() && 'later'}">
  <button onclick=${() => show(after(e))} aria-label="Show ${dated(e.t)} in every view"><time>${dated(e.t)}</time></button>${Glyph(e.level)}<span>${e.text}</span></li>`)}</ol>`
  : html`<p class="soft">${whyUnknown(name) || none}</p>`);

// An element may have been another piece before, so it must lose that width.
export const place = (time, from, to = from) => ({ left: `${time.x(from)}%`, width: to > from ? `${time.x(to) - time.x(from)}%` : '' });
export const Needle = (time) => html`<b class="needle" style=${place(time, moment())} />`;

/** When the node was down or frozen. Samples also lack before the oldest that is kept, and after the newest. */
function unseen({ rows: { t, down }, told }) {
  const started = (p) => told.some((e) => e.kind === 'start' && Math.abs(e.t - p.to) < t[1] - t[0] + 10);
  return stretches({ rows: { t, gap: down?.map((n) => n === null) } }, 'gap', 'unknown', 'unknown')
    .filter((p) => started(p) || (p.from > t[0] && p.to <= t.at(-1) + 0.5));
}

/** Adds a gap, and cuts it out of the pieces so that it covers no label. Both parts of a piece keep its times in `uncut`. */
const withGap = (pieces, gap) => [...pieces.flatMap((p) => (p.to > gap.from && p.from < gap.to
  ? [{ uncut: p, ...p, to: gap.from }, { uncut: p, ...p, from: gap.to }].filter((part) => part.to > part.from) : p)), gap];

/** Pieces of time, {from, to, text, look}, on the scale of the time bar. */
export const Lane = (time, name, pieces) => html`<div class="lane"><span class="lane-name">${name}</span><span class="lane-track">
  ${unseen(time).reduce(withGap, pieces).filter((p) => p.to > time.from).map((p) => html`<i class="piece ${p.look}" title="${dated((p.uncut ?? p).from)} to ${dated((p.uncut ?? p).to)}: ${p.text}"
    style=${place(time, p.from, p.to)}>${time.x(p.to) - time.x(p.from) > 9 && p.text}</i>`)}${Needle(time)}</span></div>`;
/** Each change, {t, text, look}, lasts until the next one. */
export const lasting = (time, changes) => changes.map((c, i) => ({ ...c, from: c.t, to: changes[i + 1]?.t ?? time.to }));

/** The stretches in which a series of /v1/history was above 0. */
export function stretches({ rows }, name, look, text = '') {
  const found = [], step = rows.t[1] - rows.t[0] || 1;
  rows.t.forEach((t, i) => {
    if (!rows[name][i]) return;
    if (rows[name][i - 1]) found.at(-1).to = t + step;
    else found.push({ from: t, to: t + step, look, text });
  });
  return found;
}

export function Ticks(time) {
  const length = time.to - time.from, every = [15, 30, 60, 120, 300, 900, 1800, 3600, 7200, 21600].find((s) => length / s < 5) ?? 86400;
  const ticks = [];
  for (let t = Math.ceil(time.from / every) * every; time.x(t) < 95; t += every) if (time.x(t) > 4) ticks.push(t);
  return html`<div class="ticks" aria-hidden="true">${ticks.map((t) => html`<b style=${place(time, t)}>${
    every < 86400 ? clock(t).slice(0, every < 60 ? 8 : 5) : new Date(t * 1000).toISOString().slice(5, 10)}</b>`)}</div>`;
}

/** A series as a line with gaps. `height` maps a value to 0..1. */
export function Line(time, values, height) {
  const runs = [[]];
  time.rows.t.forEach((t, i) => {
    if (values[i] == null) runs.push([]);
    else if (t >= time.from) runs.at(-1).push([time.x(t).toFixed(2), (100 - 100 * height(values[i])).toFixed(1)]);
  });
  const full = runs.filter((run) => run.length);
  return html`<svg class="plot" viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
    <path class="area" d=${full.map((run) => `M${run[0][0]} 100L${run.join('L')}V100Z`).join('')} />
    <path class="line" d=${full.map((run) => `M${run.join('L')}h0`).join('')} /></svg>`;
}

/** A series over time. A click on it shows that moment in every view. */
export function Chart(time, { title, note, of, format, axis = format, log }) {
  const values = time.rows[of] ?? [], most = Math.max(0, ...values), unit = 10 ** Math.floor(Math.log10(Math.max(most, 2) / 2));
  const half = unit * [1, 2, 3, 5, 10].find((n) => 2 * n * unit >= most);
  const levels = log ? [0.1, 1, 10, 100, 1000, 10000].slice(0, Math.max(3, Math.ceil(Math.log10(most)) + 2)) : [0, half, 2 * half];
  const height = (v) => Math.max(0, Math.min(1, log ? (Math.log10(v) + 1) / (levels.length - 1) : v / half / 2));
  const pick = (e) => {
    const box = e.currentTarget.getBoundingClientRect();
    show(time.from + (time.to - time.from) * (e.clientX - box.left) / box.width);
  };
  return html`<figure class="chart ${log && 'log'}"><figcaption><span>${title}</span><b>${format(frame().rates[of])}</b><small>${note}</small></figcaption>
    <div class="field-of-chart" role="img" aria-label="${title}: at most ${format(most)} since ${dated(time.from)}" onclick=${pick}>
      ${levels.map((v) => html`<i style=${{ bottom: `${100 * height(v)}%` }}><span>${axis(v)}</span></i>`)}
      ${Line(time, values, height)}${ui.at !== null && Needle(time)}</div>${Ticks(time)}</figure>`;
}
