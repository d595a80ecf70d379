// Every call against a real cluster.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { collect, connect, next, numbered, proxy, putAll, servers, stubOf, until } from './support.mjs';

const HOUR_MS = 3_600_000;

test('single keys', async (t) => {
  const db = connect(t);
  const key = Buffer.from([0, 255, 1]);
  const version = await db.put(key, '');
  assert.deepEqual(await db.get(key), { key, value: Buffer.alloc(0), version });
  await assert.rejects(db.compareAndSet(key, 'x', 0), { name: 'VersionMismatchError', currentVersion: version });
  await db.compareAndSet(key, 'é😀', version);
  await db.append(key, new Uint8Array([32, 33, 34]).subarray(1, 2));
  assert.equal(String((await db.get(key)).value), 'é😀!');
  await db.delete(key);
  assert.deepEqual([await db.get(key), await db.touch(key, 1), await db.persist(key)], [undefined, false, false]);
});

test('counters are exact', async (t) => {
  const db = connect(t);
  assert.equal(await db.increment('n', 0), 0n);
  assert.equal(await db.increment('n', 2n ** 63n - 2n), 2n ** 63n - 2n);
  assert.equal(await db.increment('n'), 2n ** 63n - 1n);
  await assert.rejects(db.increment('n'), { name: 'NotExecutedError', status: 'OUT_OF_RANGE' });
  assert.equal(await db.increment('n', -(2n ** 63n)), -1n);
  await db.put('n', 'text');
  await assert.rejects(db.increment('n'), { name: 'NotExecutedError', status: 'FAILED_PRECONDITION' });
});

test('writes set, keep and remove a TTL', async (t) => {
  const db = connect(t);
  let entry;
  for (const [hours, write] of [
    [1, () => db.put('ttl', '1', { ttlMs: HOUR_MS })],
    [1, () => db.put('ttl', '1', { keepTtl: true })],
    [1, () => db.compareAndSet('ttl', '1', entry.version, { keepTtl: true })],
    [2, () => db.compareAndSet('ttl', '1', entry.version, { ttlMs: 2 * HOUR_MS })],
    [2, () => db.increment('ttl')],
    [2, () => db.increment('ttl', 1, { ttlMs: HOUR_MS, keepTtl: true })],
    [3, () => db.transaction({ mutations: [{ type: 'increment', key: 'ttl', ttlMs: 3 * HOUR_MS }] })],
    [undefined, () => db.compareAndSet('ttl', '1', entry.version)],
    [9000, () => db.touch('ttl', 9000 * HOUR_MS)],
    [undefined, () => db.persist('ttl')],
  ]) {
    await write();
    entry = await db.get('ttl');
    assert.equal(entry.ttlMs && Math.round(entry.ttlMs / HOUR_MS), hours, String(write));
  }
});

test('transactions and snapshots', async (t) => {
  const db = connect(t);
  const version = await db.put('a', '');
  await db.transaction({
    conditions: [{ key: 'a', version }, { key: 'a', value: '' }, { key: 'b', exists: false }, { key: 'c', version: 0 }],
    mutations: [{ type: 'delete', key: 'a' }, { type: 'append', key: 'b', value: 'x' }, { type: 'increment', key: 'c', delta: -5 }],
  });
  await assert.rejects(db.transaction({
    conditions: [{ key: 'b', exists: true }, { key: 'a', exists: true }],
    mutations: [{ type: 'delete', key: 'b' }],
  }), { name: 'ConditionFailedError', index: 1 });
  assert.deepEqual((await db.snapshot(['a', 'b', 'c'])).map((entry) => entry?.value.toString()), [undefined, 'x', '-5']);
  const [missing, mismatch] = await db.batch([{ type: 'get', key: 'a' }, { type: 'compareAndSet', key: 'b', value: '', expectedVersion: 0 }]);
  assert.deepEqual(missing, { ok: true, version: 0n });
  assert.equal(mismatch.error.currentVersion, (await db.get('b')).version);
});

test('a write whose reply is lost runs once, although another server gets the retry', async (t) => {
  let dropped = 0;
  const lossy = await proxy(t, servers[0], () => ++dropped);
  const client = () => connect(t, [lossy, servers[1]]);
  const increments = numbered('once', 8).map((key) => ({ type: 'increment', key }));
  await client().transaction({ conditions: [{ key: increments[0].key, exists: false }], mutations: increments });
  assert.deepEqual((await client().batch(increments)).map((result) => result.counter), Array(8).fill(2n));
  await client().compareAndSet('once', '1', 0);
  await client().append('once', '0');
  assert.equal(await client().increment('once'), 11n);
  assert.ok(dropped > 0);
});

test('a request ID keeps its result in a shorter batch, and outside a batch', async (t) => {
  const db = connect(t);
  const operations = ['id1', 'id2'].map((key) => ({ type: 'increment', key, requestId: key }));
  await db.batch(operations);
  assert.deepEqual(await db.batch(operations.slice(1)), [{ ok: true, counter: 1n }]);
  assert.equal(await db.increment('id2', 1, { requestId: 'id2' }), 1n);
});

test('values of 8 MiB', async (t) => {
  const db = connect(t);
  const value = randomBytes(8 << 20);
  const watch = await db.watch({ key: 'large' });
  await db.put('large', value);
  const results = await db.batch(Array(3).fill({ type: 'get', key: 'large' })); // More than one reply holds.
  results.forEach((result) => assert.ifError(result.error));
  const entries = [await db.get('large'), await next(watch), await next(db.scan({ prefix: 'large' })), ...await db.snapshot(['large'])];
  assert.equal(entries.push(...await db.snapshot(Array(3).fill('large'))), 7);
  [...entries, ...results.map((result) => result.entry)].forEach((entry) => assert.ok(entry.value.equals(value)));
});

test('scans and range deletions', async (t) => {
  const db = connect(t);
  const keys = numbered('row/', 2000);
  await putAll(db, [...keys, 'row0{tag}'], 'v');
  assert.deepEqual(await collect(db.scan({ prefix: 'row/', consistent: true })), keys);
  assert.deepEqual(await collect(db.scan({ start: keys[1], end: keys[9], reverse: true, limit: 2 })), [keys[8], keys[7]]);
  assert.deepEqual(await collect(db.scan({ tag: 'tag', keysOnly: true }), (entry) => entry.value.length), [0]);
  assert.equal(await db.deleteRange({ start: keys[0], end: keys[10] }), 10);
  const progress = [];
  assert.equal(await db.deleteRange({ prefix: 'row/', batchKeys: 900, onProgress: (deleted) => progress.push(deleted) }), 1990);
  assert.deepEqual(progress, [900, 1800, 1990]);
  assert.deepEqual(await collect(db.scan({ prefix: 'row' })), ['row0{tag}']);
});

test('a watch resumes in another client', async (t) => {
  const db = connect(t);
  const first = await db.watch({ prefix: 'w/' });
  const version = await db.put('w/1', 'v');
  assert.equal((await next(first)).version, version);
  first.close();
  await db.delete('w/1');
  await db.put('w/1', 'v', { ttlMs: 1 });
  const second = await connect(t, servers[2]).watch({ prefix: 'w/', resumeToken: first.resumeToken });
  for (const type of ['delete', 'put', 'expired']) assert.equal((await next(second)).type, type);
});

test('a scan reports whether a shard changed under it', async (t) => {
  const db = connect(t);
  const keys = Array.from({ length: 64 }, (_, index) => `{changing}${100 + index}`);
  for (const key of keys) await db.put(key, Buffer.alloc(1 << 20)); // more than the server and gRPC read ahead
  const scan = db.scan({ tag: 'changing' });
  await next(scan);
  await db.put(keys.at(-1), 'new');
  for await (const { key } of scan) await db.delete(key);
  assert.equal(scan.changed, true);
  await db.put(keys[0], 'only');
  const quiet = db.scan({ tag: 'changing' });
  await next(quiet);
  await quiet.return();
  assert.equal(quiet.changed, false);
});

test("a cursor follows the last entry that was consumed, and equals the server's", async (t) => {
  const db = connect(t);
  const stub = stubOf(t, servers[0]);
  const bytes = (text) => Buffer.from(text, 'latin1');
  const keys = ['p\xff{t}', `p\xff{t}${'x'.repeat(300)}`, 'p\xff\xff{t}'].map(bytes);
  await putAll(db, keys, '');
  const prefix = bytes('p\xff');
  for (const range of [{ prefix }, { prefix, reverse: true, end: bytes('z') }, { start: bytes('p\0'), end: bytes('q') }, { tag: bytes('t') },
    { prefix, start: keys[0], end: bytes('p\xff\xff\xff') }]) {
    let { cursor } = db.scan(range);
    for (const key of range.reverse ? keys.toReversed() : keys) {
      const [expected] = await stub.Scan({ ...range, cursor, limit: 1 }).toArray();
      const page = db.scan({ ...range, cursor });
      assert.deepEqual((await next(page)).key, key);
      await page.return();
      cursor = page.cursor;
      assert.deepEqual(cursor, expected.cursor);
    }
    const rest = db.scan({ ...range, cursor });
    assert.deepEqual([await collect(rest), rest.cursor], [[], cursor]);
    await assert.rejects(collect(db.scan({ prefix: 'other', cursor })), { code: 'INVALID', message: /cursor/ });
  }
});

test('bulk calls, bounds and dry runs', async (t) => {
  const db = connect(t);
  const keys = numbered('bulk/', 4100); // More than a batch holds.
  const versions = await db.putMany([[keys[0], 'replaced'], ...keys.map((key) => [key, key])], { ttlMs: HOUR_MS });
  const entries = await db.getMany([keys[0], ...keys, 'bulk/none']);
  assert.deepEqual(entries.map((entry) => entry?.version), [...versions, undefined]);
  assert.equal(String(entries[0].value), keys[0]);
  assert.ok(await db.ttl(keys[0]) <= HOUR_MS);
  assert.deepEqual(await collect(db.scan({ start: keys[1], end: keys[3], reverse: true })), [keys[2], keys[1]]);
  assert.equal(await db.deleteRange({ prefix: 'bulk/', dryRun: true }), 4100);
  assert.equal(await db.deleteRange({ start: keys[1], end: keys[3] }), 2);
  assert.equal(await db.count({ prefix: 'bulk/' }), 4098);
  assert.ok(await db.deleteRange({ prefix: 'bulk/', skipCount: true }) > 0);
  assert.equal(await db.count({ prefix: 'bulk/' }), 0);
});

test('stale reads, and reads without the value', async (t) => {
  const db = connect(t);
  const key = Buffer.from('stale');
  const version = await db.put(key, 'longer than a TTL', { ttlMs: HOUR_MS });
  for (const read of [(options) => db.get(key, options), async (options) => (await db.getMany([key], options))[0]]) {
    let entry;
    await until(async () => (entry = await read({ maxStalenessMs: 100 })));
    assert.deepEqual(entry, { key, value: Buffer.from('longer than a TTL'), version }); // Only a stale read has no TTL.
  }
  const stub = stubOf(t, servers[0]);
  assert.deepEqual(Object.keys(await promisify(stub.Get).call(stub, { key, omitValue: true })), ['version', 'ttlMs']);
  await db.persist(key);
  assert.deepEqual([await db.ttl(key), await db.exists(key), await db.ttl('none'), await db.exists('none')], [Infinity, true, undefined, false]);
});

test('600 watches with unread changes do not block calls', async (t) => {
  const db = connect(t);
  const watches = await Promise.all(Array.from({ length: 600 }, () => db.watch({ key: 'popular' })));
  const version = await db.put('popular', Buffer.alloc(4096));
  assert.equal((await db.transact((tx) => tx.get('popular'))).version, version);
  for (const watch of watches) assert.equal((await next(watch)).version, version);
});
