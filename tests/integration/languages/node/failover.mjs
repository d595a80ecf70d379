// Writes, watches, scans and holds a lock until SIGINT, while test_languages.py kills the server that it is connected to
// and migrates all shards. Then it checks that every write was applied and delivered exactly once.
import assert from 'node:assert/strict';
import { Client } from 'shardkv';
import { collect, HANG_MS, numbered, putAll, servers } from './support.mjs';

const ROUNDS_MAX = 100_000;
const db = new Client(servers, { timeoutMs: HANG_MS });
let running = true;
process.once('SIGINT', () => (running = false));

// The scan is larger than the client's buffers, and pauses until the end.
const rows = numbered('row/', 2400);
for (let i = 0; i < rows.length; i += 400) await putAll(db, rows.slice(i, i + 400), Buffer.alloc(10_000));
const scan = db.scan({ prefix: 'row/' });
await scan.next();
const lock = await db.lock('owner', { ttlMs: HANG_MS });
const watch = await db.watch({ key: 'counter' });

async function work(name) {
  const increments = [...'abc'].map((suffix) => ({ type: 'increment', key: `${name}/${suffix}` }));
  let log = '';
  let version = 0n;
  let round = 0;
  for (; running && round < ROUNDS_MAX; round++) {
    console.log(String(await db.increment('counter')));
    await db.append(`${name}/log`, `${round},`);
    log += `${round},`;
    version = await db.compareAndSet(`${name}/cas`, 'v', version);
    await db.transaction({ mutations: increments });
    const sums = (await db.batch(increments)).map((result) => result.counter ?? result.error);
    assert.deepEqual(sums, increments.map(() => BigInt(2 * round + 2)));
  }
  assert.equal(String((await db.get(`${name}/log`)).value), log);
  return round;
}

async function follow() {
  let seen = 0;
  for await (const event of watch) {
    assert.notEqual(event.type, 'lost');
    if (event.ttlMs) break; // The marker after the last increment.
    if (event.type === 'put') assert.equal(Number(event.value), ++seen);
  }
  return seen;
}

const following = follow();
const rounds = await Promise.all(numbered('worker', 16).map(work));
await db.touch('counter', 10 * HANG_MS);
assert.equal(await following, rounds.reduce((sum, count) => sum + count));
assert.deepEqual(await collect(scan), rows.slice(1));
await lock.release();
await db.close();
