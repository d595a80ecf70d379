// Locks and elections against a real cluster, also together with the C library's locks in shardctl.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';
import { LockLostError } from 'shardkv';
import { connect, HANG_MS, next, proxy, servers, until } from './support.mjs';

const LONG = { ttlMs: 10 * HANG_MS };

test('holders exclude each other and get growing tokens', async (t) => {
  let holders = 0;
  let token = 0n;
  await Promise.all(servers.map(async (server) => {
    const db = connect(t, server);
    for (let i = 0; i < 5; i++) {
      const lock = await db.lock('mutex', LONG);
      assert.equal(++holders, 1);
      assert.ok(lock.token > token);
      token = lock.token;
      await db.transaction({ conditions: [lock.guard], mutations: [{ type: 'increment', key: 'guarded' }] });
      holders--;
      await lock.release();
    }
  }));
});

test('shardctl and this package share locks', async (t) => {
  const db = connect(t);
  const first = await db.lock('shared', LONG);
  const child = spawn('shardctl', ['lock', 'shared', '--', 'sh', '-c', 'echo "$SHARDKV_LOCK_TOKEN"; cat'], { stdio: ['pipe', 'pipe', 'inherit'] });
  t.after(() => child.kill());
  const [output, exit] = [once(child.stdout, 'data'), once(child, 'exit')];
  const [busy] = await once(spawn('shardctl', ['lock', '--try', 'shared', '--', 'true']), 'exit');
  assert.equal(busy, 1);
  await first.release();
  const token = BigInt(String(await output));
  assert.equal((await db.leader('shared')).token, token);
  assert.equal(await db.tryLock('shared'), undefined);
  const waiting = db.lock('shared');
  child.stdin.end();
  assert.ok(first.token < token && token < (await waiting).token);
  assert.deepEqual(await exit, [0, null]);
});

test('a lock is renewed, and lost when its key is deleted', async (t) => {
  const db = connect(t);
  const lock = await db.lock('renewed', { ttlMs: 5000 });
  const { version } = await db.get('renewed.lock');
  await until(async () => (await db.get('renewed.lock')).version > version);
  assert.equal((await db.leader('renewed')).token, lock.token);
  await db.delete('renewed.lock');
  const successor = await db.lock('renewed', LONG);
  await until(() => lock.signal.aborted);
  await assert.rejects(db.transaction({ conditions: [lock.guard], mutations: [{ type: 'delete', key: 'k' }] }), { index: 0 });
  await assert.rejects(lock.release(), LockLostError);
  await successor.release();
});

test('a holder without replies gives up before the next holder starts', async (t) => {
  let cut = false;
  const lock = await connect(t, await proxy(t, servers[0], () => cut)).lock('cut', { ttlMs: 500 });
  cut = true;
  await connect(t).lock('cut');
  assert.ok(lock.signal.reason instanceof LockLostError);
});

test('a blocked event loop does not hide a loss', async (t) => {
  const lock = await connect(t).lock('blocked', { ttlMs: 500 });
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 500);
  assert.equal(lock.held, false);
});

test('a failed acquisition leaves the key as it was', async (t) => {
  const db = connect(t);
  await db.put('data.lock', 'other data');
  await assert.rejects(db.lock('data'), /not a lock/);
  assert.equal(String((await db.get('data.lock')).value), 'other data');
  const lock = await db.lock('busy', LONG);
  await assert.rejects(db.lock('busy', { signal: AbortSignal.timeout(100) }), { name: 'NotExecutedError', status: 'CANCELLED' });
  await lock.release();
});

test('closing the leader hands over to the next candidate', async (t) => {
  const [first, second] = [connect(t), connect(t)];
  const leaders = second.observe('election');
  assert.equal(await next(leaders), undefined);
  const { token } = await first.campaign('election', 'node one', LONG);
  assert.deepEqual(await next(leaders), { value: Buffer.from('node one'), token });
  const candidate = second.campaign('election', 'node two', LONG);
  await first.close();
  const expected = { value: Buffer.from('node two'), token: (await candidate).token };
  assert.deepEqual((await next(leaders)) ?? (await next(leaders)), expected);
});

test('await using releases a lock and closes a client', async (t) => {
  const db = connect(t);
  {
    await using scoped = db;
    {
      await using lock = await scoped.lock('scoped', LONG);
      assert.equal((await db.leader('scoped')).token, lock.token);
    }
    assert.equal(await db.leader('scoped'), undefined);
  }
  await assert.rejects(db.get('scoped'), /closed/);
});
