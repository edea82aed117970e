// What a frame of /v1/overview means, and how to say it. Pure functions: no clock, network or DOM.

export const SLOTS = 16384;
export const sum = (items, of) => items.reduce((total, item) => total + (of(item) ?? 0), 0);
const known = (format) => (n) => (n == null ? '–' : format(n));
export const whole = known((n) => String(Math.round(n)).replace(/\B(?=(\d{3})+$)/g, '\u202f'));
export const short = known((n) => (n < 1000 ? String(+n.toFixed(n < 10 ? 1 : 0)) : `${+(n / 1000).toFixed(1)}k`));
export const ms = known((n) => (n < 1000 ? `${+n.toFixed(n < 10 ? 1 : 0)} ms` : `${+(n / 1000).toFixed(1)} s`));
export const bytes = known((n) => {
  const i = n < 1000 ? 0 : Math.min(4, Math.floor(Math.log10(n) / 3)), part = n / 1000 ** i;
  return `${part.toFixed(i && part < 10 ? 1 : 0)} ${['B', 'kB', 'MB', 'GB', 'TB'][i]}`;
});
export const span = known((s) => (s < 120 ? `${Math.max(0, Math.round(s))} s` : s < 7200 ? `${Math.round(s / 60)} min`
  : s < 172800 ? `${Math.round(s / 3600)} h` : `${Math.round(s / 86400)} days`));
export const clock = (t) => new Date(t * 1000).toISOString().slice(11, 19);
export const count = (n, word) => `${whole(n)} ${word}${n === 1 ? '' : 's'}`;
export const verb = (n, one, many) => (n === 1 ? one : many);
export function list(items, last = 'and') {
  const words = items.length > 5 ? [...items.slice(0, 3), `${items.length - 3} others`] : items;
  return words.length < 2 ? words.join('') : `${words.slice(0, -1).join(', ')} ${last} ${words.at(-1)}`;
}
const names = (nodes, last) => list(nodes.map((n) => n.name), last);
export const noAnswer = (nodes) => `${names(nodes)} ${verb(nodes.length, 'does', 'do')} not answer.`;
/** The limit is that of `is_almost_full` in cluster/disks.py. */
const isAlmostFull = (n) => n.free != null && n.disk && n.free < Math.max(n.disk / 20, 2 ** 25);
/** A word as a shell needs it. */
export const quoted = (word) => (/^[\w.:@/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

const PAST = {
  have: 'had', has: 'had', are: 'were', is: 'was', do: 'did', does: 'did', cannot: 'could not', can: 'could',
  may: 'could', goes: 'went', holds: 'held', lack: 'lacked', lacks: 'lacked', leads: 'led', wait: 'waited', works: 'worked',
  answer: 'answered', answers: 'answered', accept: 'accepted', accepts: 'accepted', needs: 'needed', go: 'went',
  expires: 'would expire',
};
/** A sentence about now as one about then, so that nobody takes the past for the present. */
export const inThePast = (text) => text.replace(/(?<![\w-])(?:(?:do|does) not (\w+)|[a-z]+)(?![\w-])/g,
  (word, negated) => (negated ? `did not ${negated}` : Object.hasOwn(PAST, word) ? PAST[word] : word));

/** Add to a frame what the views ask again and again. */
export function prepare(f) {
  const byId = new Map(f.nodes.map((n) => [n.id, n]));
  f.node = (id) => byId.get(id) ?? { id, name: `node ${id}`, shards: [], word: 'unknown' };
  f.all = f.consensus.endsWith('all');
  const taken = f.nodes.map((n) => n.name);
  for (const n of f.nodes) {
    n.rejected = f.rejected?.includes(n.name);
    // Founders can share a name, but links, commands and actions must mean one node.
    if (taken.indexOf(n.name) !== taken.lastIndexOf(n.name)) n.name = String(n.id);
    n.up = n.seen === 'live' && (n.state !== 'dead' || n.id === f.asked);
    n.word = n.state === 'dead' || n.state === 'joining' || n.up ? n.state : n.seen;
    if (n.word === 'live' && n.damaged) n.word = 'damaged';
    n.full = f.full?.includes(n.id);
    n.shards = [];
    n.stops = 0;
  }
  for (const s of f.shards) {
    s.voters = s.members.filter((m) => m.role === 'leader' || m.role === 'follower');
    s.gone = s.voters.map((m) => f.node(m.node)).filter((n) => !n.up);
    s.standing = s.voters.length - s.gone.length;
    s.damaged = s.voters.map((m) => f.node(m.node)).filter((n) => n.damaged?.includes(s.id));
    // A leader that has fallen silent, or is the asked node and has lost its quorum, serves nobody.
    if (!f.node(s.leader).up || (s.leader === f.asked && s.standing < s.needs && !f.all)) s.leader = 0;
    // After a restart, a replica counts too few keys until a leader tells it what is committed.
    if (!s.leader) s.keys = null;
    // Just after a split, no voter is known.
    const lacks = s.voters.length ? s.standing < s.needs : f.nodes.some((n) => !n.up);
    // A shard is cut if too few voters answer, and thin if it works although one does not.
    s.state = lacks && (f.all || !s.leader) ? 'cut' : !s.leader ? 'electing'
      : s.gone.length ? 'thin' : s.copy ? 'moving' : 'whole';
    s.stuck = s.state === 'cut' || !s.leader;
    // Damaged replicas do not vote, so such an election cannot end by itself.
    s.blocked = s.state === 'electing' && !f.all && s.damaged.length > 0 && s.standing - s.damaged.length < s.needs;
    for (const m of s.members) f.node(m.node).shards.push(s);
    const fit = s.voters.filter((m) => !m.behind && f.node(m.node).up);
    s.tight = fit.length <= s.needs;
    const roomy = fit.filter((m) => !f.node(m.node).full);
    s.lacksRoom = s.voters.some((m) => f.node(m.node).full) && roomy.length < s.needs;
    // Unlike `may_stop`, this ignores the cluster's record, which clients' writes do not need.
    if (roomy.length <= s.needs) for (const m of roomy) f.node(m.node).needed = true;
    if (s.tight && !s.stuck) for (const m of fit) f.node(m.node).stops++;
  }
  f.here = f.nodes.filter((n) => n.state !== 'joining' && (n.state !== 'dead' || n.shards.length));
  f.silent = f.here.filter((n) => !n.up);
  f.having = (state) => f.shards.filter((s) => s.state === state);
  f.running = f.jobs.filter((j) => j.state === 'running');
  f.truth = withCertificate(f, withSecrets(f, truth(f)));
  return f;
}

/** "All 3 shards have", "2 of 3 shards have", "The only shard has". */
export function some(n, f, one, many) {
  const total = f.shards.length;
  if (total === 1) return `The only shard ${one}`;
  return `${n === total ? total === 2 ? 'Both' : `All ${whole(n)}` : `${whole(n)} of ${whole(total)}`} shards ${verb(n, one, many)}`;
}

/** Frames do not list a removed node, but it stays a voter until its replicas are replaced. */
const isRemoved = (n) => n.word === 'unknown';

/** A frozen node looks like a killed one, but cannot be started. So the advice does not say "start". */
const bringBack = (nodes) => `Bring back ${names(nodes)} with ${verb(nodes.length, 'its', 'their')} data`;

/** Who has to come back so that these shards work again. */
export function remedy(shards) {
  const gone = [...new Set(shards.flatMap((s) => s.gone))].filter((n) => !isRemoved(n)).sort((a, b) => a.id - b.id);
  if (!gone.length) return 'Bring back the nodes that do not answer.';
  const enough = gone.filter((n) => shards.every((s) => s.gone.includes(n) && s.standing - s.damaged.length + 1 >= s.needs));
  return enough.length > 1 ? `Bring back ${names(enough, 'or')} with its data: one of them is enough.`
    : `${bringBack(enough.length ? enough : gone)}.`;
}

/** Why these shards cannot elect a leader although enough voters answer, and what helps. */
export function aboutDamage(shards) {
  const damaged = [...new Set(shards.flatMap((s) => s.damaged))], gone = [...new Set(shards.flatMap((s) => s.gone))].filter((n) => !isRemoved(n));
  return { rest: `${gone.length ? `${noAnswer(gone)} ` : ''}${names(damaged)} ${verb(damaged.length, 'is', 'are')} damaged and cannot vote.`,
    advice: `${gone.length ? `${bringBack(gone)}. ` : ''}quoit status says more.` };
}

/** What to do about the silent voters while all shards work. A newer node at the same address may be a replacement. */
function aboutSilent(f, when) {
  const heir = (n) => f.nodes.find((m) => m.up && !m.observer && m.id > n.id && m.host === n.host && m.resp_port === n.resp_port);
  const silent = f.silent.filter((n) => !n.observer), old = silent.find(heir), rest = silent.filter((n) => !heir(n));
  return [rest.length && `${bringBack(rest)}${when}. `
      + `If ${verb(rest.length, 'it', 'one')} is frozen or has lost its disk, see its page.`,
    old && `${heir(old).name} has the address of ${old.name} now. If it is a replacement, decommission ${old.name} and turn rebalance on. `
      + `Otherwise start ${old.name} at another address.`].filter(Boolean).join(' ');
}

/** Starting a node does not help if it runs with another secret. */
function withSecrets(f, told) {
  if (!f.rejected?.length) return told;
  const explained = !f.has_lost && !f.differed && f.silent.every((n) => n.rejected);
  return { ...told, advice: `${f.node(f.asked).name} reaches ${list(f.rejected)}, but their secrets seem to differ. `
    + `Correct the wrong one, and restart that node.${explained ? '' : ` ${told.advice}`}` };
}

/** A browser may refuse the page after the expiry, so the page tells of it 30 days before. */
function withCertificate(f, told) {
  const left = (f.certificate_expires_s || Infinity) - f.t;
  if (left > 30 * 86400) return told;
  const brief = `The certificate of ${f.node(f.asked).name} ${left > 0 ? `expires in ${span(left)}` : 'has expired'}.`, rest = `${told.rest} ${brief}`;
  return left > 0 ? { ...told, rest } : { ...told, ...told.level === 'ok' && { level: 'warn', brief }, rest,
    advice: `${told.advice} New clients fail until you replace its tls_cert_file.` };
}

/** What the overview begins with: `say` and `rest` are true, and `advice` is what to do about it. */
function truth(f) {
  const cut = f.having('cut'), electing = f.having('electing'), me = f.node(f.asked).name;
  const up = f.here.filter((n) => n.up), away = f.silent.length ? `${noAnswer(f.silent)} ` : '';
  const voters = up.filter((n) => !n.observer), record = f.record ? '' : ' Settings and members cannot be changed.';
  if (f.missing_founders?.length) {
    const missing = list(f.missing_founders);
    return { level: 'bad', say: 'The cluster has not begun.', rest: `Commands wait until all its nodes have met. ${me} has not met ${missing} yet.`,
      advice: `Start ${missing}, or check the network. If the cluster has data already, bring back a node that has them, not an empty one.` };
  }
  if (f.has_unserved) {
    return { level: 'bad', say: `${me} cannot serve some keys.`, rest: 'Its data and its log do not fit together.',
      advice: 'Waiting does not help. quoit status says more.' };
  }
  if (cut.length) {
    const share = Math.round(100 * sum(cut, (s) => s.hi - s.lo + 1) / SLOTS);
    const keys = cut.length === f.shards.length ? 'No key can' : `${share || 'Under 1'} % of the keys cannot`;
    const alone = !f.all && voters.length <= sum(f.silent, (n) => !n.observer);
    return {
      level: 'bad', alone,
      say: cut.length > 1 && cut.length === f.shards.length ? `No shard ${f.all ? 'accepts writes' : 'has a leader'}.`
        : f.all ? `${some(cut.length, f, 'accepts', 'accept')} no writes.` : `${some(cut.length, f, 'has', 'have')} no leader.`,
      rest: f.all ? `${away}With write-all, a write needs every replica. Most reads go on.`
        : `${away}${keys} be read or written through ${me}.${record}`,
      advice: remedy(cut) + (alone ? ` If they are running, they may be frozen, or ${me} may be cut off.` : '')
        + (f.all || !cut.some((s) => s.gone.length) ? '' : ' If a shard has lost its majority for good, see quoit rescue --help.'),
    };
  }
  const blocked = electing.filter((s) => s.blocked);
  if (blocked.length) return { level: 'bad', say: `${some(blocked.length, f, 'has', 'have')} no leader.`, ...aboutDamage(blocked) };
  if (electing.length) {
    return { level: 'warn', say: `${some(electing.length, f, 'is', 'are')} electing a leader.`,
      rest: `${away}Commands for ${verb(electing.length, 'its', 'their')} keys wait.`, advice: 'This usually takes a second or two. Otherwise, quoit status says more.' };
  }
  const say = `${some(f.shards.length, f, 'has', 'have')} a leader.`;
  if (f.has_lost) {
    return { level: 'bad', say: `${me} has lost keys to a damaged disk.`, rest: away + say, advice: 'quoit status says more.' };
  }
  if (f.differed) {
    return { level: 'bad', say: 'Replicas of a shard have differed.', advice: 'Read the logs of the nodes.',
      rest: `${f.digests === 1 ? 'The only comparison' : `${whole(f.differed)} of ${count(f.digests, 'comparison')}`} found a difference. ${away}${say}` };
  }
  const full = up.filter((n) => n.full || isAlmostFull(n));
  const have = (nodes, what) => (nodes.length ? ` ${names(nodes)} ${verb(nodes.length, 'has', 'have')} ${what}.` : '');
  const tight = have(full.filter((n) => n.full), 'no room for writes') + have(full.filter((n) => !n.full), 'little disk space left');
  const noRoom = f.shards.filter((s) => s.lacksRoom).length;
  if (noRoom) {
    return { level: 'bad', say: `${some(noRoom, f, 'is', 'are')} running out of disk space.`,
      rest: `${away}Writes are failing, or about to fail.${tight}`, advice: `Free some disk space on ${names(f.nodes.filter((n) => n.full))}.` };
  }
  if (f.node(f.asked).state === 'dead') {
    return { level: 'warn', say: `${me} was declared dead.`, rest: away + say + record + tight,
      advice: 'The others take it back when they reach it. If they do not, check its peer port and the network.' };
  }
  const safe = voters.filter((n) => n.may_stop);
  const damaged = up.filter((n) => n.damaged), hurt = damaged.length ? `${names(damaged)} ${verb(damaged.length, 'has', 'have')} damaged replicas. ` : '';
  const live = away + hurt || (up.length === 1 ? `${me} is the only node. ` : `${up.length} of ${up.length} nodes are live. `);
  const single = f.shards.every((s) => s.needs === s.voters.length);
  const may = safe.length === voters.length ? `You can lose any ${away ? 'one other' : 'one of them'}.`
    : safe.length ? `You can still lose ${names(safe, 'or')}.`
      : f.all ? 'With write-all, writes would stop without any one replica.'
        : single ? 'No replica can be spared.' : 'No node can be spared.';
  const usual = f.shards.map((s) => s.ops).sort((a, b) => a - b)[f.shards.length >> 1];
  f.hot = f.shards.find((s) => s.ops > Math.max(500, 3.5 * usual));
  const risk = safe.length < voters.length && !single, late = f.shards.some((s) => s.voters.some((m) => m.behind));
  const removed = f.shards.some((s) => s.gone.some(isRemoved)) ? ' Replicas of a removed node have not been replaced yet.' : '';
  return {
    level: away || hurt || risk || tight || removed || !f.record ? 'warn' : 'ok', say,
    brief: away.trim() || hurt.trim() || record.trim() || tight.trim() || removed.trim() || (late ? 'A replica is catching up.' : may),
    rest: live + may + record + tight + removed + (f.hot ? ` Shard ${f.hot.id} does far more work than the others.` : ''),
    advice: risk && f.silent.some((n) => !n.observer) ? aboutSilent(f, safe.length ? '' : ' before you stop another node')
      : tight ? `Free some disk space on ${names(full)}.` : removed || risk && !late ? 'quoit status says more.' : risk ? 'Wait until all replicas have caught up.'
        : !single || f.all ? '' : voters.length < 3 ? 'With three nodes, the cluster goes on when one fails.'
          : 'For three copies of the data, rebalance must be on and replication_factor 3.',
  };
}

/** What quoit promises: [promise, level, why]. */
export function promises(f) {
  const stuck = f.shards.filter((s) => s.stuck).length, tight = f.shards.filter((s) => s.tight).length;
  const one = f.shards.every((s) => s.voters.length === 1);
  const needed = f.nodes.filter((n) => n.needed);
  const full = f.nodes.filter((n) => n.up && n.leads && (n.full || isAlmostFull(n)));
  const noRoom = f.shards.filter((s) => s.lacksRoom).length;
  return [
    ['No acknowledged write is lost', f.has_lost ? 'bad' : 'good', f.has_lost ? 'a disk was damaged' : stuck ? 'shards stop rather than guess'
      : `each is on ${one ? 'the one disk' : `the disks of ${f.all ? 'all replicas' : 'a majority'}`} before the reply`],
    ['Reads see the newest write', 'good', 'where that cannot be proved, they are refused, unless the client allows old data'],
    !one && ['Replicas are equal', f.differed ? 'bad' : 'good',
      f.digests ? `${count(f.digests, 'comparison')}, ${f.differed || 'none'} differed` : 'they apply the same log; not compared yet'],
    ['Every key can be read and written', stuck || f.has_lost || f.has_unserved || noRoom ? 'bad' : full.length || tight || needed.length ? 'warn' : 'good',
      stuck ? `not those of ${count(stuck, 'shard')}` : f.has_lost ? 'lost keys cannot be read' : f.has_unserved ? 'no shard serves some slots'
        : noRoom ? `too little disk space for writes to ${count(noRoom, 'shard')}` : full.length ? `${names(full)} may refuse writes for lack of disk space`
          : tight ? `${count(tight, 'shard')} cannot lose a replica`
            : needed.length ? `writes would stop without ${names(needed, 'or')}` : 'each shard can lose a replica'],
  ].filter(Boolean);
}

/** The slot of a key: CRC16 of the part in {}, or of the whole key. */
export function slotOf(key) {
  let crc = 0;
  for (const byte of new TextEncoder().encode(key.match(/^[^{]*\{([^}]+)\}/)?.[1] ?? key)) {
    crc ^= byte << 8;
    for (let bit = 0; bit < 8; bit++) crc = ((crc << 1) ^ (crc & 0x8000 ? 0x1021 : 0)) & 0xffff;
  }
  return crc % SLOTS;
}
export const shardOf = (f, slot) => f.shards.find((s) => s.lo <= slot && slot <= s.hi);
