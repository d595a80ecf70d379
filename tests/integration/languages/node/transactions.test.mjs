// Interactive transactions against a real cluster.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { ConflictError } from 'shardkv';
import { collect, connect, failure, mock, numbered, servers, stubOf } from './support.mjs';

const text = async (reader, key) => (await reader.get(key))?.value.toString();
const never = () => false;

/** Passes the number of the attempt to the function. */
function counted(body) {
  const wrapper = Object.assign((tx) => body(tx, ++wrapper.attempts), { attempts: 0 });
  return wrapper;
}

const addOne = (key) => counted(async (tx) => {
  const value = Number(await text(tx, key) ?? 0) + 1;
  tx.put(key, String(value));
  return value;
});

/** Forwards Interact, and breaks the client's side instead of forwarding a message for which a hook is true. */
function breaker(t, { request = never, response = never }) {
  const stub = stubOf(t, servers[0]);
  return mock(t, {
    Interact(call) {
      const upstream = stub.Interact();
      t.after(() => upstream.cancel());
      const cut = () => call.emit('error', failure('UNAVAILABLE'));
      call.on('data', (message) => (request(message, upstream) ? cut() : upstream.write(message)));
      upstream.on('data', (message) => (response(message) ? cut() : call.write(message)));
      upstream.on('error', (error) => call.emit('error', error));
    },
  });
}

test('reads see the earlier writes, in the order of the calls', async (t) => {
  const db = connect(t);
  const [version] = await db.putMany([['own/a', '1'], ['own/b', '2'], ['own/c', '3']]);
  let escaped;
  assert.equal(await db.transact(async (tx) => {
    escaped = tx;
    const before = tx.get('own/a');
    tx.increment('own/a', 4);
    tx.delete('own/b');
    tx.append('own/c', '!');
    tx.put('own/d', '', { ttlMs: 3_600_000 });
    const [old, many, rows] = await Promise.all([before, tx.getMany(['own/a', 'own/b', 'own/d']), tx.scan({ prefix: 'own/' })]);
    assert.equal(old.version, version);
    assert.deepEqual(many.map((entry) => entry?.version), [0n, undefined, 0n]);
    assert.deepEqual(rows.map((entry) => String(entry.value)), ['5', '3!', '']);
    assert.deepEqual(await collect(tx.scan({ prefix: 'own/', reverse: true, limit: 1 })), ['own/d']);
    assert.deepEqual(await tx.getMany([]), []);
    assert.equal(await text(db, 'own/a'), '1');
    return 'result';
  }), 'result');
  assert.equal(await text(db, 'own/a'), '5');
  assert.ok(await db.ttl('own/d') <= 3_600_000);
  assert.throws(() => escaped.put('k', 'v'), /has ended/);
  assert.throws(() => escaped.get('k'), /has ended/);
  assert.equal(await db.transact(() => 7), 7);
});

test('a transactional function joins a transaction', async (t) => {
  const db = connect(t);
  const add = db.transactional((tx, delta) => tx.increment('joined', delta));
  await add(1);
  await db.transact((tx) => add(tx, 10));
  await assert.rejects(db.transact((tx) => add(tx, 100).then(() => assert.fail('own'))), /own/);
  await assert.rejects(connect(t).transact((tx) => add(tx, 1000)), /another client/);
  assert.equal(await text(db, 'joined'), '11');
});

test("a lock's guard holds only until its release", async (t) => {
  const db = connect(t);
  const lock = await db.lock('guard', { ttlMs: 600_000 });
  const guarded = db.transactional((tx) => {
    tx.require(lock.guard);
    tx.increment('guarded');
  });
  await guarded();
  assert.ok(lock.remainingMs > 0 && lock.remainingMs <= 540_000);
  await lock.release();
  await assert.rejects(guarded(), { name: 'ConditionFailedError', index: 0 });
  assert.deepEqual([await text(db, 'guarded'), lock.remainingMs], ['1', 0]);
});

test('a phantom or a new key causes a retry', async (t) => {
  const db = connect(t);
  for (const [key, read] of [['phantom/1', (tx) => tx.scan({ prefix: 'phantom/' })], ['absent', (tx) => tx.getMany(['absent'])]]) {
    await db.transact(counted(async (tx, attempt) => {
      tx.put('seen', (await read(tx)).map((entry) => entry?.key).join());
      if (attempt === 1) await db.put(key, '');
    }));
    assert.equal(await text(db, 'seen'), key);
  }
});

test('a conflict is retried even if the function swallows it, replaces it or leaves reads behind', async (t) => {
  const db = connect(t);
  for (const handle of [() => 'swallowed', () => assert.fail('replaced')]) {
    let caught;
    await db.putMany([['left', 'old'], ['right', 'old']]);
    assert.equal(await db.transact(counted(async (tx, attempt) => {
      const left = await text(tx, 'left');
      if (attempt === 1) await db.putMany([['left', 'new'], ['right', 'new']]);
      const reads = [tx.get('right'), tx.get('left')];
      try {
        return `${left} ${(await reads[0]).value} ${(await reads[1]).value}`;
      } catch (error) {
        caught = error;
        tx.put('leak', '');
        return handle();
      }
    })), 'new new new');
    assert.ok(caught instanceof ConflictError);
  }
  assert.equal(await db.exists('leak'), false);
});

test('other errors are not retried, and write nothing', async (t) => {
  const db = connect(t);
  await db.putMany([['word', 'abc'], ['highest', String(2n ** 63n - 1n)]]);
  const controller = new AbortController();
  const notExecuted = (code) => ({ name: 'NotExecutedError', code });
  for (const [expected, ...steps] of [
    [{ message: 'own' }, (tx) => tx.get('word'), () => Promise.reject(new ConflictError('own'))],
    [notExecuted('NOT_INTEGER'), (tx) => tx.increment('word')],
    [notExecuted('NOT_INTEGER'), (tx) => tx.increment('word'), (tx) => tx.get('word').catch(never)],
    [notExecuted('OVERFLOW'), (tx) => tx.increment('highest')],
    [notExecuted('TOO_LARGE'), (tx) => tx.append('word', Buffer.alloc(8 << 20))],
    [{ name: 'ConditionFailedError', index: 1 }, (tx) => tx.require({ key: 'word', exists: true }), (tx) => tx.get('highest'),
      (tx) => tx.delete('highest'), (tx) => tx.require({ key: 'word', value: 'other' })],
    [/TypeError: .*await/, (tx) => void tx.get('word')],
    [/TypeError: .*'ttl'/, (tx) => tx.put('k', 'v', { ttl: 1 })],
    [/TypeError: .*'cursor'/, (tx) => tx.scan({ cursor: Buffer.alloc(1) })],
    [{ name: 'NotExecutedError', cause: 'why' }, (tx) => tx.get('word'), () => controller.abort('why')],
  ]) {
    const body = counted(async (tx) => {
      tx.put('leak', '');
      for (const step of steps) await step(tx);
    });
    await assert.rejects(db.transact(body, { signal: controller.signal }), expected);
    assert.deepEqual([body.attempts, await db.exists('leak')], [1, false], String(steps));
  }
});

test('16 workers on one key need at most two attempts for a commit', async (t) => {
  const db = connect(t);
  const body = addOne('hot');
  const values = new Set();
  await Promise.all(Array.from({ length: 16 }, async () => {
    for (let round = 0; round < 8; round++) values.add(await db.transact(body));
  }));
  assert.deepEqual([values.size, await text(db, 'hot')], [128, '128']);
  t.diagnostic(`${body.attempts} attempts for 128 commits`);
  assert.ok(body.attempts <= 2 * 128);
});

test('a transaction may exceed a message in both directions', async (t) => {
  const keys = numbered('large/', 2200);
  await assert.rejects(connect(t).transact(async (tx) => {
    keys.forEach((key) => tx.put(key, key.repeat(900)));
    assert.ok((await tx.getMany(keys)).filter((entry, index) => String(entry.value) === keys[index].repeat(900)).length === keys.length);
    throw new Error('complete');
  }), /complete/);
});

test('a transaction commits once, wherever its stream breaks', async (t) => {
  for (const [attempts, hooks] of [
    [2, { request: (message) => message.get }],
    [2, { response: (message) => message.state === 'PREPARED' }],
    [2, { request: (message) => message.commit }],
    [1, { response: (message) => message.state === 'COMMITTED' }],
  ]) {
    const key = String(Object.values(hooks));
    const db = connect(t, [await breaker(t, hooks), await breaker(t, { response: () => true }), servers[1]]);
    const body = addOne(key);
    assert.deepEqual([await db.transact(body), await text(db, key)], [1, '1'], key);
    assert.ok(attempts === 1 ? body.attempts === 1 : body.attempts >= attempts, key);
  }
});

test('a commit that arrives after its retry has no effect', async (t) => {
  let held;
  const db = connect(t, [await breaker(t, { request: (message, upstream) => message.commit && (held = upstream) }), servers[1]]);
  await db.transact((tx) => tx.increment('late'));
  await new Promise((resolve) => held.on('data', resolve).on('error', resolve).write({ commit: true }));
  assert.equal(await text(db, 'late'), '1');
});

test('a commit that cannot be resolved stays unknown', async (t) => {
  for (const [name, onCommit, onResolve] of [
    ['ConflictError', (call) => call.emit('error', failure('ABORTED', { outcome: 'not-executed', code: 43 }))],
    ['UnknownOutcomeError', (call) => call.end(), (call) => call.emit('error', failure('PERMISSION_DENIED', { outcome: 'not-executed' }))],
    ['UnknownOutcomeError', (_, controller) => controller.abort()],
    ['UnknownOutcomeError', (call) => call.end(), (call) => {
      const { now } = Date;
      t.mock.method(Date, 'now', () => now() + 9 * 60_000);
      call.write({ state: 'RETRY' });
    }],
  ]) {
    const controller = new AbortController();
    const Interact = (call) => call.on('data', (request) => {
      if (request.finish) call.write({ state: 'PREPARED', ticket: Buffer.from('ticket') });
      else (request.commit ? onCommit : onResolve)(call, controller);
    });
    const body = counted((tx) => tx.delete('k'));
    await assert.rejects(connect(t, await mock(t, { Interact })).transact(body, { signal: controller.signal }), { name });
    assert.equal(body.attempts, 1);
  }
  t.mock.restoreAll();
  await assert.rejects(connect(t, await mock(t, {})).transact(never), { status: 'UNIMPLEMENTED', message: /0\.4\.0/ });
});

test('a function that outlasts the timeout commits nothing', async (t) => {
  const db = connect(t);
  await db.exists('slow');
  await assert.rejects(db.transact(async (tx) => {
    tx.put('slow', '');
    for (const end = performance.now() + 20; performance.now() < end;) await nextTurn();
  }, { timeoutMs: 10 }), { name: 'NotExecutedError' });
  assert.equal(await db.exists('slow'), false);
});

test('many transactions leave capacity for the calls inside them, and close waits for them', async (t) => {
  const db = connect(t);
  await Promise.all(numbered('many/', 300).map((key) => db.transact(async (tx) => tx.put(key, `${await tx.get(key)} ${await db.get(key)}`))));
  assert.equal(await db.count({ prefix: 'many/' }), 300);
  assert.deepEqual(await Promise.all([db.transact(addOne('closing')), db.close()]), [1, undefined]);
});
