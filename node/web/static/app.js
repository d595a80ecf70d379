// Renders the cluster report (docs/reference/cluster-report.md). Data enters the document only as text nodes, and the
// Content-Security-Policy makes the browser refuse strings as HTML. .ci/lint checks the JSDoc types.

/**
 * @typedef {{name: string, zone: string, version: string, cores: number, memory_bytes: number, disk_free_bytes: number,
 *   state: string, mode: string, silent_ms: number, replicas: number, leaders: number, bytes: number, controller: boolean,
 *   stop_blocker: string}} Machine
 * @typedef {{id: number, address: string, node: string, role: string, up: boolean}} Replica
 * @typedef {{id: number, health: string, shards: number, keys: number, bytes: number, replicas?: Replica[]}} Group
 * @typedef {{id: number, group: number, kind: string, step: string, reason: string, reason_text: string, from: string,
 *   to: string, paused: boolean, progress: number, started_at_ms: number, step_at_ms: number}} Job
 * @typedef {{id: number, shard: number, from: number, to: number, reason: string, paused: boolean, progress: number}} Migration
 * @typedef {{at_ms: number} & Record<string, number | null>} Sample
 * @typedef {{replicas: number, repair_after_ms: number, repair_bytes_per_s: number, paused: boolean}} Settings
 * @typedef {{health: string, cluster?: string, reasons?: string[], notes?: string[], settings?: Settings, nodes?: Machine[],
 *   groups?: Group[], jobs?: Job[], migrations?: Migration[], samples?: Sample[], history?: Job[]}} ClusterReport
 * @typedef {{field: string, label: string, style: string}} Series
 * @typedef {Node | string} Content
 */

const REFRESH_MS = 2000;
const TIMEOUT_MS = 6000; // the node may wait two seconds for the controllers
const SAMPLE_GAP_MS = 7000; // a longer pause between samples interrupts a chart's lines
const MISSING = '–';

const HEALTH = new Map([
  ['healthy', { title: 'Healthy', tone: 'good', meaning: 'All shards are served, and no replica is missing.' }],
  ['degraded', { title: 'Degraded', tone: 'warn', meaning: 'All shards are served, but a machine or replica is missing.' }],
  ['unavailable', { title: 'Unavailable', tone: 'bad', meaning: 'Some shards are not served, or the controllers have no leader.' }],
]);
const STATE_TONES = new Map([['up', 'good'], ['silent', 'warn'], ['dead', 'bad']]);

/** @type {Series[]} */
const THROUGHPUT = [
  { field: 'reads_per_s', label: 'reads', style: 'read' },
  { field: 'writes_per_s', label: 'writes', style: 'write' },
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

/** @type {(value: unknown) => value is number} */
const isNumber = (value) => Number.isFinite(value);
/** @param {unknown} value */
const count = (value) => (isNumber(value) ? exact.format(value) : MISSING);
/** @param {unknown} value */
const approximate = (value) => (isNumber(value) ? rounded.format(value) : MISSING);
/** @param {number} ms */
const date = (ms) => (ms > 0 ? calendar.format(ms) : MISSING);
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
  return seconds < 7200 ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / 3600)} h`;
}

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

/** @param {Job | Migration} work */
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
 * @param {[string, string, (row: Row) => Content | Content[]][]} columns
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
function machineState(node) {
  return [
    badge(node.state === 'up' ? 'up' : `${node.state} for ${duration(node.silent_ms)}`, STATE_TONES.get(node.state)),
    node.mode === 'active' ? '' : badge(node.mode, 'warn'),
    node.controller ? badge('controller') : '',
  ];
}

/** @param {Replica} replica */
function replicaBadge(replica) {
  const remarks = [replica.role === 'learner' && 'learner', replica.role === 'none' && 'not a member', !replica.up && 'down'];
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
  ['Address', '', (node) => node.name],
  ['State', '', machineState],
  ['Zone', '', (node) => node.zone || MISSING],
  ['Replicas', 'number', (node) => count(node.replicas)],
  ['Leaders', 'number', (node) => count(node.leaders)],
  ['Data', 'number', (node) => size(node.bytes)],
  ['Free disk', 'number', (node) => size(node.disk_free_bytes)],
  ['Cores', 'number', (node) => count(node.cores)],
  ['Memory', 'number', (node) => size(node.memory_bytes)],
  ['Version', '', (node) => node.version || MISSING],
  ['Safe to stop', 'wrap', (node) => (node.state !== 'up' ? MISSING : node.stop_blocker ? `no: ${node.stop_blocker}` : 'yes')],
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
  ['Result', '', (job) => badge(job.step, job.step === 'done' ? 'good' : 'warn')],
  ['Machines', '', route],
  ['Reason', 'wrap', (job) => job.reason_text || words(job.reason)],
  ['Started', 'number', (job) => date(job.started_at_ms)],
]);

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
    element('span', style, `${label} `, element('b', '', isNumber(latest[field]) ? approximate(latest[field]) + unit : MISSING)));
  update(container, [svg, element('div', 'legend', ...legend)]);
}

// ---- The page

/** @param {ClusterReport} report */
function showCharts(report) {
  const samples = (report.samples ?? []).filter((sample) => isNumber(sample?.at_ms));
  drawChart('throughput', samples, THROUGHPUT, '/s');
  drawChart('latency', samples, LATENCY, ' ms');
}

/** @type {(nodes: Machine[], groups: Group[]) => void} */
function showTotals(nodes, groups) {
  const data = groups.filter((group) => group.id !== 0);
  const sum = (/** @type {'shards' | 'keys' | 'bytes'} */ field) => data.reduce((total, group) => total + group[field], 0);
  update(byId('totals'), [
    ['Machines up', `${count(nodes.filter((node) => node.state === 'up').length)} of ${count(nodes.length)}`],
    ['Healthy groups', `${count(data.filter((group) => group.health === 'healthy').length)} of ${count(data.length)}`],
    ['Shards', count(sum('shards'))],
    ['Keys (estimate)', approximate(sum('keys'))],
    ['Data (estimate)', size(sum('bytes'))],
  ].map(([label, value]) => element('div', '', element('dt', '', label), element('dd', '', value))));
}

/** @param {ClusterReport} report */
function showDetails(report) {
  const [nodes, groups, settings] = [report.nodes ?? [], report.groups ?? [], report.settings];
  showTotals(nodes, groups);
  showCharts(report);
  showJobs(report.jobs ?? []);
  showMigrations(report.migrations ?? []);
  // Problems come first, so that a shortened table includes them.
  const nodeRank = (/** @type {Machine} */ node) => (node.state !== 'up' ? 0 : node.mode !== 'active' ? 1 : 2);
  const groupRank = (/** @type {Group} */ group) => ['unavailable', 'degraded', 'healthy'].indexOf(group.health);
  showMachines([...nodes].sort((a, b) => nodeRank(a) - nodeRank(b) || collator.compare(a.name, b.name)));
  showGroups([...groups].sort((a, b) => groupRank(a) - groupRank(b) || a.id - b.id));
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
  if (report.cluster) update(byId('cluster'), [report.cluster]);
  byId('status').className = health?.tone ?? '';
  update(byId('health'), [health?.title ?? report.health]);
  update(byId('meaning'), health ? [health.meaning] : []);
  update(byId('reasons'), (report.reasons ?? []).map((reason) => element('li', '', reason)));
  update(byId('notes'), (report.notes ?? []).map((note) => element('li', '', note)));
  const isReduced = !report.nodes && !report.groups;
  byId('reduced').hidden = !isReduced;
  byId('details').hidden = isReduced;
  if (!isReduced) showDetails(report);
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
