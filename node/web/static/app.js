// Renders the cluster report (docs/reference/cluster-report.md). Data enters the document only as text nodes, and the
// Content-Security-Policy makes the browser refuse strings as HTML. .ci/lint checks the JSDoc types.

/**
 * @typedef {{cpu_percent: number, memory_used_bytes: number, memory_stall_percent: number, sync_ms: number,
 *   clock_offset_ms: number, certificate_expires_at_ms: number}} Vitals
 * @typedef {{name: string, zone: string, version: string, cores: number, memory_bytes: number, disk_free_bytes: number,
 *   state: string, mode: string, silent_ms: number, replicas: number, leaders: number, bytes: number, controller: boolean,
 *   stop_blocker: string, fitness: string, problems?: {signal: string, text: string}[], vitals?: Vitals | null}} Machine
 * @typedef {{id: number, address: string, node: string, role: string, up: boolean, unfit?: boolean}} Replica
 * @typedef {{id: number, health: string, shards: number, keys: number, bytes: number, replicas?: Replica[]}} Group
 * @typedef {{id: number, group: number, kind: string, step: string, reason: string, reason_text: string, from: string,
 *   to: string, paused: boolean, progress: number, started_at_ms: number, step_at_ms: number, cancel_text?: string}} Job
 * @typedef {{id: number, shard: number, from: number, to: number, reason: string, paused: boolean, progress: number}} Migration
 * @typedef {{at_ms: number} & Record<string, number | null>} Sample
 * @typedef {{replicas: number, repair_after_ms: number, repair_bytes_per_s: number, paused: boolean,
 *   certificate_ttl_ms?: number}} Settings
 * @typedef {{shard: number, group: number, operations_per_s: number, share: number}} HotShard
 * @typedef {{prefix: string, ranges: number, bytes: number, operations_per_s: number}} Prefix
 * @typedef {{shard: number, prefix: string, group: number, bytes: number, operations_per_s: number, hot: boolean,
 *   write_order: string}} KeyRange
 * @typedef {{config: number, kind: string, from: number, to: number, group: number, reason_text: string}} RangeJob
 * @typedef {{paused: boolean, split_bytes: number, split_operations_per_s: number, prefixes?: Prefix[], busiest?: KeyRange[],
 *   jobs?: RangeJob[]}} Ranges
 * @typedef {{ca_expires_at_ms: number, rotation: string, issued?: {user: string, expires_at_ms: number}[]}} Certificates
 * @typedef {{holder: string, atMs: number, leftMs: number, warnMs: number, remark?: string}} Expiry
 * @typedef {{destination: string, every_ms: number, retention_ms: number, node: string, last_backup_at_ms: number,
 *   restorable_at_ms: number, verified_at_ms: number, error: string}} Backups
 * @typedef {{health: string, cluster?: string, reasons?: string[], notes?: string[], settings?: Settings, nodes?: Machine[],
 *   groups?: Group[], jobs?: Job[], migrations?: Migration[], samples?: Sample[], history?: Job[], at_ms?: number,
 *   tolerates_node_loss?: boolean, hot_shards?: HotShard[], certificates?: Certificates | null,
 *   backups?: Backups | null, ranges?: Ranges}} ClusterReport
 * @typedef {{field: string, label: string, style: string}} Series
 * @typedef {Node | string} Content
 */

const REFRESH_MS = 2000;
const TIMEOUT_MS = 6000; // the node may wait two seconds for the controllers
const SAMPLE_GAP_MS = 7000; // a longer pause between samples interrupts a chart's lines
const CHART_SPAN_MS = 900000; // older samples date from before a jump of the clock
const SAMPLES_MAX = 300;
const RECENT_SAMPLES = 3;
const DAY_MS = 86400000;
// These match deploy/watch/alerts.yml.
const CERTIFICATE_WARNING_MS = 14 * DAY_MS;
const CA_WARNING_MS = 90 * DAY_MS;
const RESTORABLE_WARNING_MS = 900000;
const MISSING = '–';

const HEALTH = new Map([
  ['healthy', { title: 'Healthy', tone: 'good', meaning: 'All shards are served, no replica is missing, and nothing that is configured fails.' }],
  ['degraded', { title: 'Degraded', tone: 'warn', meaning: 'A machine or replica is missing or unfit, or something that is configured fails.' }],
  ['unavailable', { title: 'Unavailable', tone: 'bad', meaning: 'Some shards are not served, or the controllers have no leader.' }],
]);

/** @type {Series[]} */
const THROUGHPUT = [
  { field: 'reads_per_s', label: 'reads', style: 'read' },
  { field: 'writes_per_s', label: 'writes', style: 'write' },
  { field: 'failed_per_s', label: 'failed', style: 'bad' },
];
/** @type {Series[]} */
const LATENCY = [
  { field: 'read_p50_ms', label: 'read p50', style: 'read median' },
  { field: 'read_p99_ms', label: 'read p99', style: 'read' },
  { field: 'write_p50_ms', label: 'write p50', style: 'write median' },
  { field: 'write_p99_ms', label: 'write p99', style: 'write' },
];

// ---- Formatting

const exact = new Intl.NumberFormat('en');
const rounded = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });
const clock = new Intl.DateTimeFormat('en', { timeStyle: 'medium', hourCycle: 'h23' });
const calendar = new Intl.DateTimeFormat('en', { dateStyle: 'medium', timeStyle: 'medium', hourCycle: 'h23' });
const collator = new Intl.Collator('en', { numeric: true });

/**
 * @param {unknown} value
 * @returns {value is number}
 */
const isNumber = (value) => Number.isFinite(value);
/** @param {unknown} value */
const count = (value) => (isNumber(value) ? exact.format(value) : MISSING);
/** @param {unknown} value */
const approximate = (value) => (isNumber(value) ? rounded.format(value) : MISSING);
/** @param {number} ms */
const date = (ms) => (new Date(ms).getTime() > 0 ? calendar.format(ms) : MISSING);
/** @param {string | undefined} name */
const words = (name) => name?.replaceAll('_', ' ') ?? MISSING;
/** @param {number} id */
const groupName = (id) => (id === 0 ? 'controllers' : String(id));

/** @param {number} bytes */
function size(bytes) {
  if (!isNumber(bytes)) return MISSING;
  const power = Math.min(5, Math.floor(Math.log2(Math.max(bytes, 1)) / 10));
  const value = bytes / 1024 ** power;
  return `${value.toFixed(power > 0 && value < 100 ? 1 : 0)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][power]}`;
}

/** @param {number} ms */
function duration(ms) {
  if (!isNumber(ms)) return MISSING;
  const seconds = Math.max(0, Math.round(ms / 1000));
  if (seconds < 120) return `${seconds} s`;
  if (ms >= 2 * DAY_MS) return `${count(Math.round(ms / DAY_MS))} days`;
  return seconds < 7200 ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / 3600)} h`;
}

/** @param {number | undefined} ms */
function clockOffset(ms) {
  if (!isNumber(ms)) return MISSING;
  return Math.abs(ms) < 1000 ? 'in sync' : `${duration(Math.abs(ms))} ${ms > 0 ? 'ahead' : 'behind'}`;
}

/** @type {(value: unknown, unit: string) => string} */
const quantity = (value, unit) => (isNumber(value) ? approximate(value) + unit : MISSING);

// ---- Elements

/** @param {string} id */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {string} className
 * @param {Content[]} children
 */
function element(tag, className, ...children) {
  const created = document.createElement(tag);
  if (className) created.className = className;
  created.append(...children);
  return created;
}

/** @type {(tag: string, attributes: Record<string, string | number>, ...children: Content[]) => SVGElement} */
function shape(tag, attributes, ...children) {
  const created = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const [name, value] of Object.entries(attributes)) created.setAttribute(name, String(value));
  created.append(...children);
  return created;
}

/**
 * Replaces only the children that differ, so that a refresh keeps the text that the user has selected.
 * @type {(parent: Node, children: Content[]) => void}
 */
function update(parent, children) {
  const previous = [...parent.childNodes];
  children.forEach((child, index) => {
    const next = child instanceof Node ? child : document.createTextNode(child);
    const old = previous[index];
    if (!old) parent.appendChild(next);
    else if (old.isEqualNode(next)) return;
    else if (old.nodeName === 'TR') update(old, [...next.childNodes]);
    else old.replaceWith(next);
  });
  for (const surplus of previous.slice(children.length)) surplus.remove();
}

/** @type {(text: string, tone?: string) => HTMLElement} */
const badge = (text, tone = '') => element('span', `badge ${tone}`, text);

/** @param {{progress: number, paused?: boolean}} work */
function progress(work) {
  const bar = element('progress', '');
  bar.value = isNumber(work.progress) ? Math.min(1, Math.max(0, work.progress)) : 0;
  return [bar, `${Math.floor(bar.value * 100 + 1e-9)}% `, work.paused ? badge('paused', 'warn') : ''];
}

// ---- Tables

/**
 * Adds a table to a section, and returns the function that sets its rows. A long table shows its first `limit` rows, a filter
 * and a button for the rest. A column is a heading, a class and a function that returns a cell's content.
 * @template Row
 * @param {string} id
 * @param {{empty: string, limit: number}} options
 * @param {[string, string, (row: NoInfer<Row>) => Content | Content[]][]} columns
 * @returns {(rows: Row[]) => void}
 */
function table(id, { empty, limit }, columns) {
  const filter = Object.assign(element('input', ''), { type: 'search', placeholder: 'Filter', ariaLabel: 'Filter rows' });
  const head = element('thead', '', element('tr', '', ...columns.map(([title, style]) => element('th', style, title))));
  const body = element('tbody', '');
  const scroll = element('div', 'scroll', element('table', '', head, body));
  const placeholder = element('p', 'empty');
  const toggle = element('button', '');
  byId(id).append(filter, scroll, placeholder, toggle);
  /** @type {Row[]} */
  let rows = [];
  let expanded = false;

  /** @param {Row} row */
  const rowElement = (row) => element('tr', '', ...columns.map(([, style, cell]) => element('td', style, ...[cell(row)].flat())));
  function draw() {
    const query = filter.value.trim().toLowerCase();
    const matches = query ? rows.filter((row) => rowElement(row).textContent?.toLowerCase().includes(query)) : rows;
    update(body, (expanded ? matches : matches.slice(0, limit)).map(rowElement));
    filter.hidden = rows.length <= limit && !query;
    scroll.hidden = matches.length === 0;
    placeholder.textContent = matches.length > 0 ? '' : query ? 'No row matches the filter.' : empty;
    toggle.hidden = matches.length <= limit;
    update(toggle, [expanded ? `Show the first ${limit}` : `Show all ${count(matches.length)}`]);
  }
  filter.addEventListener('input', draw);
  toggle.addEventListener('click', () => {
    expanded = !expanded;
    draw();
  });
  return (next) => {
    rows = next;
    draw();
  };
}

/** @param {Machine} node */
const isFit = (node) => node.state === 'up' && node.fitness === 'fit';

/** @param {Machine} node */
function verdictBadges(node) {
  if (node.state !== 'up') return [badge(`${node.state} for ${duration(node.silent_ms)}`, 'bad')];
  if (node.problems?.length) {
    return node.problems.map(({ signal, text }) => Object.assign(badge(`unfit: ${words(signal)}`, 'bad'), { title: text }));
  }
  return [badge(node.fitness, isFit(node) ? 'good' : 'warn')];
}

/**
 * Highlights a measurement if the controller holds it against the machine. The page has no fitness thresholds of its own.
 * @type {(node: Machine, signal: string, text: string) => Content}
 */
const measured = (node, signal, text) =>
  (node.problems?.some((problem) => problem.signal === signal) ? element('strong', 'bad', text) : text);

/** @param {Machine} node */
function machineState(node) {
  return [
    ...verdictBadges(node),
    node.mode === 'active' ? '' : badge(node.mode, 'warn'),
    node.controller ? badge('controller') : '',
  ];
}

/** @param {Replica} replica */
function replicaBadge(replica) {
  const remarks = [replica.role === 'learner' && 'learner', replica.role === 'none' && 'not a member', !replica.up && 'down',
    replica.up && replica.unfit && 'unfit'];
  const remark = remarks.filter(Boolean).join(', ');
  const created = badge(`${replica.node || replica.address}${remark && ` (${remark})`}`, !replica.up ? 'bad' : remark && 'warn');
  created.title = `replica ${replica.id} at ${replica.address}`;
  return created;
}

/** @param {Group} group */
function leaderOf(group) {
  const leader = group.replicas?.find((replica) => replica.role === 'leader' && replica.up);
  return leader ? leader.node || leader.address : badge('no leader', 'bad');
}

/** @param {Job} job */
const route = (job) => [job.from && `from ${job.from}`, job.to && `to ${job.to}`].filter(Boolean).join(' ') || MISSING;

/** @type {(rows: Job[]) => void} */
const showJobs = table('jobs', { empty: 'No job is in progress.', limit: 15 }, [
  ['Job', '', (job) => `${job.id}: ${words(job.kind)}`],
  ['Group', '', (job) => groupName(job.group)],
  ['Progress', '', progress],
  ['Step', '', (job) => words(job.step)],
  ['Machines', '', route],
  ['Reason', 'wrap', (job) => job.reason_text || words(job.reason)],
  ['Started', 'number', (job) => date(job.started_at_ms)],
]);

/** @type {(rows: Migration[]) => void} */
const showMigrations = table('migrations', { empty: 'No shard is migrating.', limit: 15 }, [
  ['Migration', '', (move) => String(move.id)],
  ['Shard', '', (move) => String(move.shard)],
  ['Progress', '', progress],
  ['Groups', '', (move) => `from ${move.from} to ${move.to}`],
  ['Reason', '', (move) => words(move.reason)],
]);

/** @type {(rows: Machine[]) => void} */
const showMachines = table('nodes', { empty: 'No machine has joined.', limit: 25 }, [
  ['Address and zone', '', (node) => [node.name, element('small', '', node.zone ?? '')]],
  ['State', 'badges', machineState],
  ['Replicas', 'number', (node) => count(node.replicas)],
  ['Leaders', 'number', (node) => count(node.leaders)],
  ['Data', 'number', (node) => size(node.bytes)],
  ['Free disk', 'number', (node) => measured(node, 'disk_space', node.state === 'up' ? size(node.disk_free_bytes) : MISSING)],
  ['Sync latency', 'number', (node) => measured(node, 'sync_latency', quantity(node.vitals?.sync_ms, ' ms'))],
  ['CPU', 'number', (node) => [quantity(node.vitals?.cpu_percent, '%'), element('small', '', `${count(node.cores)} cores`)]],
  ['Machine memory', 'number', (node) => [
    measured(node, 'memory_pressure', node.vitals ? `${size(node.vitals.memory_used_bytes)} used` : MISSING),
    element('small', '', `node budget ${size(node.memory_bytes)}`)]],
  ['Clock', '', (node) => measured(node, 'clock_offset', clockOffset(node.vitals?.clock_offset_ms))],
  ['Version', '', (node) => node.version || MISSING],
  ['Safe to stop', 'wrap narrow', (node) => (node.state !== 'up' ? MISSING : node.stop_blocker ? `no: ${node.stop_blocker}` : 'yes')],
]);

/** @type {(rows: Group[]) => void} */
const showGroups = table('groups', { empty: 'There are no groups.', limit: 25 }, [
  ['Group', '', (group) => groupName(group.id)],
  ['Health', '', (group) => badge(group.health, HEALTH.get(group.health)?.tone)],
  ['Leader', '', leaderOf],
  ['Replicas', 'wrap', (group) => (group.replicas ?? []).map(replicaBadge)],
  ['Shards', 'number', (group) => (group.id === 0 ? MISSING : count(group.shards))],
  ['Keys', 'number', (group) => (group.id === 0 ? MISSING : count(group.keys))],
  ['Data', 'number', (group) => (group.id === 0 ? MISSING : size(group.bytes))],
]);

/** @type {(rows: Job[]) => void} */
const showHistory = table('history', { empty: 'No job has finished yet.', limit: 5 }, [
  ['Job', '', (job) => `${job.id}: ${words(job.kind)}`],
  ['Group', '', (job) => groupName(job.group)],
  ['Result', 'wrap', (job) => [badge(job.step, job.step === 'done' ? 'good' : 'warn'), job.cancel_text ?? '']],
  ['Machines', '', route],
  ['Reason', 'wrap', (job) => job.reason_text || words(job.reason)],
  ['Started', 'number', (job) => date(job.started_at_ms)],
]);

/** @type {(rows: (HotShard & {owner?: Group})[]) => void} */
const showHotShards = table('hot-shards', { empty: 'No shard reports operations.', limit: 5 }, [
  ['Shard', '', (hot) => String(hot.shard)],
  ['Group', '', (hot) => (hot.owner ? String(hot.group) : MISSING)],
  ['Leader', '', (hot) => (hot.owner ? leaderOf(hot.owner) : MISSING)],
  ['Operations', 'number', (hot) => quantity(hot.operations_per_s, '/s')],
  ['Share of all operations', '', (hot) => progress({ progress: hot.share })],
]);

// ---- Ordered prefixes

/** @type {(rows: Prefix[]) => void} */
const showPrefixes = table('prefixes', { empty: 'There is no ordered prefix.', limit: 10 }, [
  ['Prefix', 'wrap', (item) => item.prefix],
  ['Ranges', 'number', (item) => count(item.ranges)],
  ['Data', 'number', (item) => size(item.bytes)],
  ['Operations', 'number', (item) => quantity(item.operations_per_s, '/s')],
]);

/** @type {(rows: KeyRange[]) => void} */
const showRanges = table('ranges', { empty: 'There are no ranges.', limit: 5 }, [
  ['Shard', '', (range) => String(range.shard)],
  ['Prefix', 'wrap', (range) => range.prefix],
  ['Group', '', (range) => String(range.group)],
  ['State', 'badges', (range) => [range.hot ? badge('hot', 'warn') : '', range.write_order ? badge(`${range.write_order} writes`) : '']],
  ['Data', 'number', (range) => size(range.bytes)],
  ['Operations', 'number', (range) => quantity(range.operations_per_s, '/s')],
]);

/** @type {(rows: RangeJob[]) => void} */
const showRangeJobs = table('range-jobs', { empty: 'No range has split yet.', limit: 5 }, [
  ['Job', '', (job) => job.kind],
  ['Shards', '', (job) => `from ${job.from} to ${job.to}`],
  ['Group', '', (job) => String(job.group)],
  ['Reason', 'wrap', (job) => job.reason_text],
  ['Config', 'number', (job) => String(job.config)],
]);

/** @param {Ranges | undefined} ranges */
function showOrdered(ranges) {
  byId('ordered').hidden = !ranges;
  if (!ranges) return;
  update(byId('split-limits'), [ranges.paused ? 'automatic splits, moves and merges are paused'
    : `a range splits above ${size(ranges.split_bytes)} or ${quantity(ranges.split_operations_per_s, ' operations/s')}`]);
  showPrefixes(ranges.prefixes ?? []);
  showRanges(ranges.busiest ?? []);
  showRangeJobs(ranges.jobs ?? []);
}

// ---- Certificates and backups

/** @param {Expiry} expiry */
const expiresSoon = (expiry) => expiry.leftMs < expiry.warnMs;

/** @param {Expiry} expiry */
function timeLeft(expiry) {
  if (expiry.leftMs <= 0) return badge('expired', 'bad');
  return expiresSoon(expiry) ? badge(duration(expiry.leftMs), 'warn') : duration(expiry.leftMs);
}

/** @type {(rows: Expiry[]) => void} */
const showCertificates = table('certificates', { empty: 'The cluster reports no certificates.', limit: 6 }, [
  ['Holder', 'wrap narrow', (expiry) => [`${expiry.holder} `, expiry.remark ? badge(expiry.remark, 'warn') : '']],
  ['Expires', '', (expiry) => date(expiry.atMs)],
  ['Time left', 'number', timeLeft],
]);

/**
 * Those that need attention come first, then the CA, users and nodes.
 * @type {(report: ClusterReport, nowMs: number) => Expiry[]}
 */
function expiriesOf({ certificates, nodes, settings }, nowMs) {
  // A node renews its certificate long before the last third of the lifetime.
  const nodeWarnMs = Math.min(CERTIFICATE_WARNING_MS, (settings?.certificate_ttl_ms || Infinity) / 3);
  const remark = certificates?.rotation && `rotation: ${words(certificates.rotation)}`;
  return [
    [{ holder: 'CA', atMs: certificates?.ca_expires_at_ms ?? 0, warnMs: CA_WARNING_MS, remark }],
    (certificates?.issued ?? []).map((item) => ({ holder: `user ${item.user}`, atMs: item.expires_at_ms, warnMs: CERTIFICATE_WARNING_MS })),
    (nodes ?? []).map((node) => ({ holder: `node ${node.name}`, atMs: node.vitals?.certificate_expires_at_ms ?? 0, warnMs: nodeWarnMs })),
  ].flatMap((kind) => kind.sort((a, b) => a.atMs - b.atMs))
    .filter(({ atMs }) => atMs > 0)
    .map((expiry) => ({ ...expiry, leftMs: expiry.atMs - nowMs }))
    .sort((a, b) => Number(expiresSoon(b)) - Number(expiresSoon(a)));
}

/** @type {(backups: Backups, nowMs: number) => string} */
function backupProblem(backups, nowMs) {
  if (backups.error) return `Backups are failing: ${backups.error}`;
  if (!backups.restorable_at_ms) return 'There is no restorable backup yet.';
  if (nowMs - backups.last_backup_at_ms > 2 * backups.every_ms) return 'The scheduled backup is overdue.';
  const ageMs = nowMs - backups.restorable_at_ms;
  return ageMs > RESTORABLE_WARNING_MS ? `The newest restorable point is ${duration(ageMs)} old.` : '';
}

/** @type {(backups: Backups | null | undefined, nowMs: number) => void} */
function showBackups(backups, nowMs) {
  if (!backups) {
    update(byId('backups'), [element('p', 'empty', "No backups are scheduled. See 'shardctl backup schedule'.")]);
    return;
  }
  const past = (/** @type {number} */ ms) => (ms > 0 ? `${date(ms)} (${duration(nowMs - ms)} ago)` : 'none yet');
  update(byId('backups'), [element('strong', 'bad', backupProblem(backups, nowMs)), ...[
    ['Newest restorable point', past(backups.restorable_at_ms)],
    ['Last backup', past(backups.last_backup_at_ms)],
    ['Last verification', past(backups.verified_at_ms)],
    ['Schedule', `every ${duration(backups.every_ms)}, kept for ${duration(backups.retention_ms)}`],
    ['Destination', backups.destination || MISSING],
    ['Runs on', backups.node || MISSING],
  ].map(([label, value]) => element('dl', '', element('dt', '', label), element('dd', '', value)))]);
}

// ---- Charts

/**
 * The smallest step of 1, 2 or 5 times a power of ten that reaches `highest` within five steps.
 * @param {number} highest
 */
function axisStep(highest) {
  const magnitude = 10 ** Math.floor(Math.log10(highest / 5));
  return magnitude * ([1, 2, 5].find((factor) => factor * magnitude * 5 >= highest) ?? 10);
}

/** @type {(samples: Sample[], field: string, x: (ms: number) => number, y: (value: number) => number) => string} */
function linePath(samples, field, x, y) {
  let path = '';
  let previousMs = -Infinity;
  for (const sample of samples) {
    const value = sample[field];
    if (isNumber(value)) {
      const point = `${x(sample.at_ms).toFixed(1)},${y(value).toFixed(1)}`;
      // The empty segment makes an isolated sample visible as a dot.
      path += sample.at_ms - previousMs > SAMPLE_GAP_MS ? `M${point}h0` : `L${point}`;
    }
    previousMs = isNumber(value) ? sample.at_ms : -Infinity;
  }
  return path;
}

/** @type {(id: string, samples: Sample[], series: Series[], unit: string) => void} */
function drawChart(id, samples, series, unit) {
  const container = byId(id);
  const values = samples.flatMap((sample) => series.map(({ field }) => sample[field])).filter(isNumber);
  const latest = samples.at(-1);
  if (!latest || values.length === 0) {
    update(container, [element('p', 'empty', latest ? 'No operations in this period.' : 'No samples yet.')]);
    return;
  }
  const [width, height] = [container.clientWidth, 190];
  const plot = { left: 58, right: width - 14, top: 14, bottom: height - 26 };
  const highest = Math.max(...values) || 1;
  const step = axisStep(highest);
  const stepCount = Math.ceil(highest / step);
  const spanMs = Math.max(60000, latest.at_ms - samples[0].at_ms);
  const x = (/** @type {number} */ ms) => plot.right - ((latest.at_ms - ms) / spanMs) * (plot.right - plot.left);
  const y = (/** @type {number} */ value) => plot.bottom - (value / (step * stepCount)) * (plot.bottom - plot.top);

  const svg = shape('svg', { viewBox: `0 0 ${width} ${height}`, height, role: 'img', 'aria-label': `Chart of ${id}` });
  for (let i = 0; i <= stepCount; i++) {
    const level = y(i * step);
    svg.append(shape('line', { x1: plot.left, x2: plot.right, y1: level, y2: level }),
      shape('text', { x: plot.left - 6, y: level + 4, 'text-anchor': 'end' }, approximate(i * step) + unit));
  }
  const tickMs = [15000, 30000, 60000, 120000, 300000].find((ms) => x(ms) - x(0) >= 75) ?? Math.max(600000, spanMs / 2);
  for (let ms = Math.floor(latest.at_ms / tickMs) * tickMs; ms >= latest.at_ms - spanMs; ms -= tickMs) {
    const label = clock.format(ms).slice(0, tickMs < 60000 ? 8 : 5);
    svg.append(shape('line', { x1: x(ms), x2: x(ms), y1: plot.bottom, y2: plot.bottom + 4 }),
      shape('text', { x: Math.min(x(ms), width - 3.5 * label.length), y: plot.bottom + 17, 'text-anchor': 'middle' }, label));
  }
  svg.append(...series.map(({ field, style }) => shape('path', { class: style, d: linePath(samples, field, x, y) })));
  const legend = series.map(({ field, label, style }) =>
    element('span', style, `${label} `, element('b', '', quantity(latest[field], unit))));
  update(container, [svg, element('div', 'legend', ...legend)]);
}

// ---- The page

/** @param {ClusterReport} report */
function samplesOf(report) {
  const samples = (report.samples ?? []).filter((sample) => isNumber(sample?.at_ms));
  return samples.filter((sample) => Math.abs(samples[samples.length - 1].at_ms - sample.at_ms) <= CHART_SPAN_MS);
}

/**
 * Failed operations per second, averaged so that the warning does not flicker. NaN if it is not known.
 * @param {ClusterReport} report
 */
function failureRate(report) {
  const rates = samplesOf(report).slice(-RECENT_SAMPLES).map((sample) => sample.failed_per_s).filter(isNumber);
  return rates.reduce((sum, rate) => sum + rate, 0) / rates.length;
}

/**
 * Names the causes, which a long list of affected replicas would hide.
 * @param {Machine[]} nodes
 */
function unfitSummary(nodes) {
  const unfit = nodes.filter((node) => node.fitness === 'unfit');
  const signals = new Set(unfit.flatMap((node) => node.problems ?? []).map(({ signal }) => words(signal)));
  const subject = unfit.length === 1 ? `${unfit[0].name} is` : `${count(unfit.length)} of ${count(nodes.length)} machines are`;
  return unfit.length > 0 ? [element('strong', '', `${subject} unfit: ${[...signals].join(', ')}.`)] : [];
}

/**
 * Problems that the cluster's health does not cover, or covers only later.
 * @type {(report: ClusterReport, nowMs: number) => string[]}
 */
function warningsOf(report, nowMs) {
  const failures = failureRate(report);
  const [first, ...others] = expiriesOf(report, nowMs).filter(expiresSoon).sort((a, b) => a.atMs - b.atMs);
  const when = first?.leftMs > 0 ? `expires in ${duration(first.leftMs)}` : 'has expired';
  return [
    failures > 0 ? `${approximate(failures)} operations per second are failing.` : '',
    first ? `A certificate ${when}: ${first.holder}.${others.length > 0 ? ` See below for ${count(others.length)} more.` : ''}` : '',
    report.backups ? backupProblem(report.backups, nowMs) : '',
  ].filter(Boolean);
}

/** @param {ClusterReport} report */
function showCharts(report) {
  const samples = samplesOf(report);
  drawChart('throughput', samples, THROUGHPUT, '/s');
  drawChart('latency', samples, LATENCY, ' ms');
}

/** @param {ClusterReport} report */
function showTotals(report) {
  const { nodes = [], groups = [], tolerates_node_loss: tolerates } = report;
  const failures = failureRate(report);
  const data = groups.filter((group) => group.id !== 0);
  const sum = (/** @type {'shards' | 'keys' | 'bytes'} */ field) => data.reduce((total, group) => total + group[field], 0);
  update(byId('totals'), [
    ['Fit machines', `${count(nodes.filter(isFit).length)} of ${count(nodes.length)}`, nodes.every(isFit) ? '' : 'warn'],
    ['Can lose a machine', tolerates === undefined ? MISSING : tolerates ? 'yes' : 'no', tolerates === false ? 'warn' : ''],
    ['Failed operations', quantity(failures, '/s'), failures > 0 ? 'bad' : ''],
    ['Healthy groups', `${count(data.filter((group) => group.health === 'healthy').length)} of ${count(data.length)}`],
    ['Shards', count(sum('shards'))],
    ['Keys (estimate)', approximate(sum('keys'))],
    ['Data (estimate)', size(sum('bytes'))],
  ].map(([label, value, tone = '']) => element('div', '', element('dt', '', label), element('dd', tone, value))));
}

/** @type {(report: ClusterReport, nowMs: number) => void} */
function showDetails(report, nowMs) {
  const [nodes, groups, settings] = [report.nodes ?? [], report.groups ?? [], report.settings];
  showTotals(report);
  showCharts(report);
  showJobs(report.jobs ?? []);
  showMigrations(report.migrations ?? []);
  // Problems come first, so that a shortened table includes them.
  const nodeRank = (/** @type {Machine} */ node) =>
    [node.state !== 'up', node.fitness === 'unfit', !isFit(node), node.mode !== 'active', true].indexOf(true);
  const groupRank = (/** @type {Group} */ group) => ['unavailable', 'degraded', 'healthy'].indexOf(group.health);
  showMachines([...nodes].sort((a, b) => nodeRank(a) - nodeRank(b) || collator.compare(a.name, b.name)));
  const unfit = new Set(nodes.filter((node) => node.fitness === 'unfit').map((node) => node.name));
  for (const replica of groups.flatMap((group) => group.replicas ?? [])) replica.unfit = unfit.has(replica.node);
  showGroups([...groups].sort((a, b) => groupRank(a) - groupRank(b) || a.id - b.id));
  showHotShards((report.hot_shards ?? []).map((hot) => ({ ...hot, owner: groups.find(({ id }) => id !== 0 && id === hot.group) })));
  showOrdered(report.ranges);
  showCertificates(expiriesOf(report, nowMs));
  showBackups(report.backups, nowMs);
  showHistory([...(report.history ?? [])].reverse());
  update(byId('settings'), !settings ? [] : [
    `Replicas per group: ${count(settings.replicas)}. Repairs start after ${duration(settings.repair_after_ms)}`,
    settings.repair_bytes_per_s > 0 ? `, limited to ${size(settings.repair_bytes_per_s)}/s.` : '.',
    settings.paused ? ' Automatic changes are paused.' : '',
  ]);
}

/** @param {ClusterReport} report */
function show(report) {
  const health = HEALTH.get(report.health);
  const nowMs = report.at_ms ?? Date.now(); // the viewer's clock may be wrong
  if (report.cluster) update(byId('cluster'), [report.cluster]);
  byId('status').className = health?.tone ?? '';
  update(byId('health'), [health?.title ?? report.health]);
  update(byId('meaning'), health ? [health.meaning, ...unfitSummary(report.nodes ?? [])] : []);
  update(byId('warnings'), warningsOf(report, nowMs).map((warning) => element('li', '', warning)));
  update(byId('reasons'), (report.reasons ?? []).map((reason) => element('li', '', reason)));
  update(byId('notes'), (report.notes ?? []).map((note) => element('li', '', note)));
  const isReduced = !report.nodes && !report.groups;
  byId('reduced').hidden = !isReduced;
  byId('details').hidden = isReduced;
  if (!isReduced) showDetails(report, nowMs);
}

/** @type {{report: ClusterReport, atMs: number} | undefined} */
let shown;

/** @param {string} problem why the page is not current; empty if it is */
function showFreshness(problem) {
  const age = shown ? `The data below is stale: it is from ${date(shown.atMs)}.` : '';
  update(byId('stale'), [`${problem} ${age} Retrying…`]);
  byId('stale').hidden = !problem;
  document.body.classList.toggle('stale', Boolean(problem));
  byId('updated').textContent = shown ? `Updated at ${clock.format(shown.atMs)}` : '';
  if (!shown) update(byId('health'), ['Unknown']);
  document.title = `${problem ? 'Stale' : byId('health').textContent} · shardkv ${byId('cluster').textContent}`;
}

/** @type {Sample[]} */
let knownSamples = [];

/**
 * A fault often moves the controller leader, and the new one has no samples of the fault's beginning.
 * @param {ClusterReport} report
 */
function extendSamples(report) {
  const samples = samplesOf(report);
  knownSamples = [...knownSamples.filter((sample) => sample.at_ms < (samples[0]?.at_ms ?? Infinity)), ...samples].slice(-SAMPLES_MAX);
  return knownSamples;
}

/** Returns the problem, or an empty string after success. */
async function load() {
  let text;
  try {
    // fetch() refuses a URL with credentials, which a relative URL would inherit from the address bar.
    const url = new URL('report.json', location.origin + location.pathname);
    const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    text = await response.text();
    if (!response.ok) return `The node refused the request (HTTP ${response.status}). ${text.slice(0, 200)}`;
  } catch {
    return 'This node is unreachable.';
  }
  try {
    const report = JSON.parse(text);
    if (typeof report.health !== 'string') throw new TypeError('the report has no health');
    if (report.samples) report.samples = extendSamples(report);
    show(report);
    shown = { report, atMs: Date.now() };
    return '';
  } catch (error) {
    console.error(error);
    return 'The node sent an invalid report.';
  }
}

async function refresh() {
  const startMs = performance.now();
  // Browsers suspend the timers of background tabs and sleeping machines.
  if (shown && Date.now() - shown.atMs > TIMEOUT_MS + REFRESH_MS && byId('stale').hidden) showFreshness('The page was suspended.');
  showFreshness(await load());
  setTimeout(refresh, Math.max(0, startMs + REFRESH_MS - performance.now()));
}

addEventListener('resize', () => shown && showCharts(shown.report));
refresh();
