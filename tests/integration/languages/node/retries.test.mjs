// Retries, outcomes and argument checks, against scripted servers.
import assert from 'node:assert/strict';
import { getEventListeners, once } from 'node:events';
import * as http2 from 'node:http2';
import { createRequire } from 'node:module';
import { createServer } from 'node:net';
import { test } from 'node:test';
import { Client, NotExecutedError } from 'shardkv';
import { collect, connect, failure, mock, next, until } from './support.mjs';

const broken = failure('UNAVAILABLE');
const refused = (status, trailers) => failure(status, { outcome: 'not-executed', ...trailers });
const rows = (...keys) => keys.map((key) => ({ key: Buffer.from(key), version: 1 }));

/** Answers each unary call with the next reply, and repeats the last one. */
function replies(...script) {
  const requests = [];
  return Object.assign((call, reply) => {
    const answer = script[Math.min(requests.push(call.request), script.length) - 1];
    if (answer?.metadata) reply(answer);
    else if (answer) reply(null, answer);
  }, { requests });
}

/** Keeps each stream open after the next list of responses. */
function streams(...script) {
  const calls = [];
  return Object.assign((call) => script[calls.push(call) - 1]?.forEach((response) => call.write(response)), { calls });
}

async function unreachable(t) {
  const server = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => server.close());
  return `127.0.0.1:${server.address().port}`;
}

test('import and require give the same classes', () => {
  assert.equal(createRequire(import.meta.url)('shardkv').NotExecutedError, NotExecutedError);
});

test('a retry repeats the request, and the next write has a new ID', async (t) => {
  const Put = replies(broken, refused('UNAVAILABLE'), refused('RESOURCE_EXHAUSTED', { code: 5 }), { version: '18446744073709551615' });
  const db = connect(t, [await unreachable(t), await mock(t, { Put })]);
  const value = Buffer.from('v');
  const put = db.put('k', value);
  value.fill(0);
  assert.equal(await put, 2n ** 64n - 1n);
  await db.put('k', 'v');
  assert.deepEqual(Put.requests.map((request) => request.requestId === Put.requests[0].requestId), [true, true, true, true, false]);
  assert.equal(Put.requests.map((request) => request.value).join(''), 'vvvvv');
});

test('a write is not retried after a system suspend of over five minutes', async (t) => {
  const { now } = Date;
  let [suspendedMs, attempts] = [0, 0];
  t.mock.method(Date, 'now', () => now() + suspendedMs);
  const suspend = (call, reply) => {
    attempts++;
    suspendedMs += 3 * 60_000;
    reply(attempts < 9 ? broken : refused('PERMISSION_DENIED'));
  };
  const db = connect(t, await mock(t, { Put: suspend, Batch: suspend, Get: suspend }));
  await assert.rejects(db.put('k', 'v'), { name: 'UnknownOutcomeError' });
  assert.equal(attempts, 2);
  assert.equal((await db.batch([{ type: 'increment', key: 'k' }]))[0].error.name, 'UnknownOutcomeError');
  assert.equal(attempts, 4);
  await assert.rejects(db.get('k'), { status: 'PERMISSION_DENIED' });
});

test('the cluster option is sent as metadata', async (t) => {
  const Get = (call, reply) => reply(null, { value: call.metadata.get('shardkv-cluster-bin')[0], version: 1 });
  const db = connect(t, await mock(t, { Get }), { cluster: 'größer' });
  assert.equal(String((await db.get('k')).value), 'größer');
});

test('the outcome covers all attempts', async (t) => {
  for (const [expected, ...script] of [
    [{ name: 'NotExecutedError', status: 'PERMISSION_DENIED' }, refused('UNAVAILABLE'), refused('PERMISSION_DENIED')],
    [{ name: 'NotExecutedError' }, refused('RESOURCE_EXHAUSTED', { code: 11 })],
    [{ name: 'UnknownOutcomeError', requestId: 'id' }, broken, refused('UNAVAILABLE'), refused('PERMISSION_DENIED')],
    [{ name: 'UnknownOutcomeError' }, failure('DEADLINE_EXCEEDED', { outcome: 'unknown' }), refused('RESOURCE_EXHAUSTED')],
    [{ name: 'UnknownOutcomeError' }, failure('ABORTED')],
    [{ name: 'VersionMismatchError', currentVersion: 7n }, broken, refused('ABORTED', { version: 7 })],
  ]) {
    const CompareAndSet = replies(...script);
    await assert.rejects(connect(t, await mock(t, { CompareAndSet })).compareAndSet('k', 'v', 1, { requestId: 'id' }), expected);
    assert.equal(CompareAndSet.requests.length, script.length);
  }
});

test('a write that was never sent is not executed, and a read is never unknown', async (t) => {
  const address = await unreachable(t);
  await assert.rejects(connect(t, address).put('k', 'v', { timeoutMs: 200 }), { name: 'NotExecutedError', message: RegExp(address) });
  const db = connect(t, await mock(t, { Get: replies(broken), Put: replies() }));
  await assert.rejects(db.delete('k'), { name: 'NotExecutedError', message: /0\.4\.0/ });
  await assert.rejects(db.get('k', { timeoutMs: 100 }), NotExecutedError);
  await assert.rejects(db.put('k', 'v', { timeoutMs: 100 }), { name: 'UnknownOutcomeError' });
});

test('calls, scans and transactions leave a server that hangs', async (t) => {
  const addresses = [
    await mock(t, { Put: replies(), Scan: streams() }),
    await mock(t, { Put: replies({ version: 3 }), Scan: streams([{ entries: rows('a') }]) }),
  ];
  const frozen = http2.createServer().on('stream', (stream) => { // It answers only the first health check.
    stream.on('error', () => undefined);
    if (stream.id === 1) stream.respond({ 'grpc-status': 0 }, { endStream: true });
  }).listen(0, '127.0.0.1');
  await once(frozen, 'listening');
  t.after(() => frozen.close());
  const Interact = (call) => call.once('data', () => call.write({ state: 'COMMITTED' }, () => call.end()));
  const transaction = connect(t, [`127.0.0.1:${frozen.address().port}`, await mock(t, { Interact })]).transact(() => 'done');
  const results = await Promise.all([connect(t, addresses).put('k', 'v'), collect(connect(t, addresses).scan({ limit: 1 })), transaction]);
  assert.deepEqual(results, [3n, ['a'], 'done']);
});

test('an aborted write is unknown only if it was sent', async (t) => {
  const Put = replies();
  const db = connect(t, await mock(t, { Put }));
  const controller = new AbortController();
  const put = () => db.put('k', 'v', { signal: controller.signal });
  const puts = Array.from({ length: 20 }, () => assert.rejects(put(), { name: 'UnknownOutcomeError', status: 'CANCELLED', cause: 'why' }));
  await until(() => Put.requests.length === 20);
  assert.equal(getEventListeners(controller.signal, 'abort').length, 1);
  controller.abort('why');
  await Promise.all(puts);
  await assert.rejects(put(), { name: 'NotExecutedError', cause: 'why' });
});

test('calls beyond the limit wait, and are not executed if they time out there', async (t) => {
  const db = connect(t, await mock(t, { Get: replies(), Put: replies({ version: 1 }) }));
  await db.put('k', 'v');
  const controller = new AbortController();
  const gets = Promise.allSettled(Array.from({ length: 256 }, () => db.get('k', { signal: controller.signal })));
  await assert.rejects(db.put('k', 'v', { timeoutMs: 50 }), { name: 'NotExecutedError', message: /earlier calls/ });
  const waiting = db.put('k', 'v');
  controller.abort();
  await gets;
  assert.equal(await waiting, 1n);
});

test('close finishes calls, ends watches and fails scans', async (t) => {
  const db = connect(t, await mock(t, { Put: replies(broken, { version: 1 }), Watch: streams([{ type: 'ESTABLISHED' }]), Scan: streams() }));
  const pending = Promise.all([collect(await db.watch()), db.put('k', 'v'), assert.rejects(collect(db.scan()), /closed/)]);
  await db.close();
  assert.deepEqual(await pending, [[], 1n, undefined]);
  await assert.rejects(db.put('k', 'v'), { name: 'NotExecutedError', message: /closed/ });
  await assert.rejects(db.watch(), /closed/);
});

test('a batch repeats only its unfinished operations', async (t) => {
  const denied = { status: 7, outcome: 'OUTCOME_NOT_EXECUTED' };
  const unknown = { status: 4, outcome: 'OUTCOME_UNKNOWN' };
  const Batch = replies({ results: [{ counter: 1 }, denied, unknown, unknown] }, { results: [denied, { counter: 2 }] });
  const results = await connect(t, await mock(t, { Batch })).batch([...'abcd'].map((key) => ({ type: 'increment', key })));
  assert.deepEqual(results.map((result) => result.counter ?? result.error.name), [1n, 'NotExecutedError', 'UnknownOutcomeError', 2n]);
  assert.deepEqual(Batch.requests[1].operations, Batch.requests[0].operations.slice(2));
});

test('a scan resumes with the rest of its limit, unless it is consistent', async (t) => {
  const first = [{ entries: rows('a', 'b'), cursor: Buffer.from('after b') }];
  const Scan = streams(first, [{ entries: rows('c') }], first);
  const db = connect(t, await mock(t, { Scan }));
  const interrupted = async (options) => {
    const scan = db.scan(options);
    await scan.next();
    Scan.calls.at(-1).emit('error', broken);
    return collect(scan);
  };
  assert.deepEqual(await interrupted({ limit: 3 }), ['b', 'c']);
  assert.deepEqual(Scan.calls[1].request, { limit: '1', cursor: Buffer.from('after b') });
  await until(() => Scan.calls[1].cancelled);
  await assert.rejects(interrupted({ consistent: true }), { status: 'ABORTED', code: 'SNAPSHOT_LOST', message: /snapshot/ });
});

test('a watch reports an outage, resumes, and stops when it is denied', async (t) => {
  let call;
  let down = false;
  const db = connect(t, await mock(t, {
    Watch(opened) {
      call = opened;
      if (down) call.emit('error', broken);
      else call.write({ type: 'ESTABLISHED', resumeToken: Buffer.from('0') });
    },
  }));
  let watch;
  await until(async () => (watch = await db.watch({ timeoutMs: 500 }).catch(() => undefined)));
  call.write({ type: 'CHANGES', events: rows('a', 'b'), resumeToken: Buffer.from('2') });
  assert.equal(`${(await next(watch)).key}${watch.resumeToken}${(await next(watch)).key}${watch.resumeToken}`, 'a0b2');
  down = true;
  call.end();
  assert.equal((await next(watch)).type, 'outage');
  down = false;
  assert.equal((await next(watch)).type, 'recovered');
  assert.equal(String(call.request.resumeToken), '2');
  call.write({ type: 'LOST' });
  assert.equal((await next(watch)).type, 'lost');
  call.emit('error', refused('PERMISSION_DENIED'));
  await assert.rejects(watch.next(), { status: 'PERMISSION_DENIED' });
});

test('leaving or aborting a watch cancels its stream', async (t) => {
  const Watch = streams([{ type: 'ESTABLISHED' }, { type: 'LOST' }], [{ type: 'ESTABLISHED' }]);
  const db = connect(t, await mock(t, { Watch }));
  for await (const event of db.watch()) {
    if (event.type === 'lost') break;
  }
  const controller = new AbortController();
  const waiting = (await db.watch({ signal: controller.signal })).next();
  controller.abort();
  await assert.rejects(waiting, { status: 'CANCELLED' });
  await until(() => Watch.calls.every((call) => call.cancelled));
});

test('more watches than a connection allows do not block other calls', async (t) => {
  const db = connect(t, await mock(t, { Watch: (call) => call.write({ type: 'ESTABLISHED' }), Put: replies({ version: 1 }) }));
  await Promise.all(Array.from({ length: 120 }, () => db.watch()));
  assert.equal(await db.put('k', 'v'), 1n);
});

test('a range deletion retries its deletes under their IDs, and a partial one is not "not executed"', async (t) => {
  const keys = Array.from({ length: 1026 }, (_, index) => `p${index}`);
  const Scan = (call) => call.write({ entries: rows(...keys) }, () => call.end());
  const done = (count) => ({ results: Array.from({ length: count }, () => ({})) });
  const Batch = replies(broken, done(1024), done(2), done(1024), refused('PERMISSION_DENIED'));
  const db = connect(t, await mock(t, { Scan, Batch }));
  assert.equal(await db.deleteRange({ prefix: 'p' }), keys.length);
  const [first, retried] = Batch.requests.map(({ operations }) => operations.map((operation) => operation.delete.requestId));
  assert.deepEqual(retried, first);
  assert.equal(new Set(first).size, 1024);
  await assert.rejects(db.deleteRange({ prefix: 'p' }), { name: 'UnknownOutcomeError' });
  await assert.rejects(db.deleteRange({ prefix: 'p' }), { name: 'NotExecutedError' });
});

test('a range deletion on a server is not retried after an unknown outcome', async (t) => {
  let calls = 0;
  const DeleteRange = (call) => call.write({ deleted: ++calls }, () => call.end());
  const db = connect(t, await mock(t, { DeleteRange }));
  await assert.rejects(db.deleteRange({ prefix: 'p', skipCount: true }), { name: 'UnknownOutcomeError' });
  assert.equal(calls, 1);
});

test('a putMany is "not executed" only if it wrote nothing', async (t) => {
  const denied = { status: 7, code: 15, outcome: 'OUTCOME_NOT_EXECUTED' };
  const db = connect(t, await mock(t, { Batch: replies({ results: [denied, { version: 1 }] }, { results: [denied, denied] }) }));
  for (const name of ['UnknownOutcomeError', 'NotExecutedError']) await assert.rejects(db.putMany([['a', ''], ['b', '']]), { name, code: 'DENIED' });
});

test('invalid arguments are named', async (t) => {
  const address = await mock(t, {});
  const db = connect(t, address);
  const large = { type: 'put', key: 'k', value: Buffer.alloc(8 << 20) };
  for (const [call, expected] of [
    [() => new Client([]), /TypeError: addresses/],
    [() => new Client(`http://${address}`), /TypeError: .*host:port/],
    [() => new Client(address, { token: 'secret' }), /TypeError: .*tls/],
    [() => new Client(address, { tls: { ca: 'ca.pem' } }), /TypeError: tls.ca.*PEM/],
    [() => db.get(7), /TypeError: key.*number/],
    [() => db.get(''), /RangeError: key/],
    [() => db.get('\ud800'), /TypeError: key.*surrogate/],
    [() => db.get('k', { signal: new AbortController() }), /TypeError: signal/],
    [() => db.get('k', { timeoutMs: NaN }), /RangeError: timeoutMs/],
    [() => db.put('k'), /TypeError: value.*undefined/],
    [() => db.put('k', new Uint16Array(1)), /TypeError: value/],
    [() => db.put('k', Buffer.alloc((8 << 20) + 1)), /RangeError: value/],
    [() => db.put('k', 'v', 30), /TypeError: options/],
    [() => db.put('k', 'v', { ttl: 30 }), /TypeError: .*'ttl'.*ttlMs/],
    [() => db.put('k', 'v', { ttlMs: 0 }), /RangeError: ttlMs/],
    [() => db.put('k', 'v', { requestId: '' }), /RangeError: requestId/],
    [() => db.append('k', 'v', { ttlMs: 1 }), /TypeError: .*'ttlMs'/],
    [() => db.touch('k'), /TypeError: ttlMs/],
    [() => db.compareAndSet('k', 'v'), /TypeError: expectedVersion/],
    [() => db.compareAndSet('k', 'v', -1), /RangeError: expectedVersion/],
    [() => db.increment('k', 2 ** 53), /RangeError: delta.*bigint/],
    [() => db.increment('k', 2n ** 63n), /RangeError: delta/],
    [() => db.batch([null]), /TypeError: operations\[0\]/],
    [() => db.batch([large, large, large]), /RangeError: .*split/],
    [() => db.transaction({ conditions: [{ key: 'k', version: undefined }] }), /TypeError: conditions\[0\].version/],
    [() => db.transaction({ conditions: [{ key: 'k', version: 1, value: 'v' }] }), /TypeError: .*exactly one/],
    [() => db.transaction({ mutations: [{ type: 'get', key: 'k' }] }), /TypeError: mutations\[0\].type/],
    [() => db.snapshot('k'), /TypeError: keys/],
    [() => collect(db.scan('prefix')), /TypeError: options/],
    [() => db.watch({ key: 'k', prefix: 'p' }), /TypeError: .*only one/],
    [() => collect(db.scan({ from: 'a' })), /TypeError: .*from/],
    [() => collect(db.scan({ cursor: 'text' })), /TypeError: cursor/],
    [() => db.get('k', { maxStalenessMs: -1 }), /RangeError: maxStalenessMs/],
    [() => db.putMany({ k: 'v' }), /TypeError: pairs/],
    [() => db.putMany(['kv']), /TypeError: pairs\[0\]/],
    [() => db.transact({ mutations: [] }), /TypeError: body/],
    [() => db.deleteRange({ start: 'a', end: undefined }), /TypeError: end/],
    [() => db.deleteRange({}), /TypeError: .*all: true/],
    [() => db.deleteRange({ prefix: '' }), /RangeError: prefix/],
    [() => db.deleteRange({ start: 'a', end: undefined }), /TypeError: end/],
    [() => db.lock('name', { ttlMs: 10 }), /RangeError: ttlMs/],
  ]) {
    await assert.rejects(async () => call(), expected);
  }
});
