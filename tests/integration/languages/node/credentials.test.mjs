// TLS and tokens. The user "root" is an administrator, and "reader" may only read k/.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { collect, connect, servers, until } from './support.mjs';

const tls = (user) => ({ ca: readFileSync('ca.pem'), cert: readFileSync(`${user}.pem`), key: readFileSync(`${user}.key`) });

test('a certificate or a token identifies the user', async (t) => {
  await connect(t, servers, { tls: tls('root') }).put('k/row', 'v');
  for (const options of [{ tls: tls('reader') }, { tls: tls('nobody'), token: readFileSync('reader.token', 'utf8') }]) {
    const db = connect(t, servers, options);
    for (const call of [() => db.put('k/row', 'x'), () => db.get('other'), () => db.watch({ key: 'other' }), () => db.lock('k/name'),
      () => db.transact((tx) => tx.get('other')), () => db.transact((tx) => tx.delete('k/row'))]) {
      await assert.rejects(call, { name: 'NotExecutedError', status: 'PERMISSION_DENIED' });
    }
    assert.deepEqual(await collect(db.scan({ prefix: 'k/' }), (entry) => String(entry.value)), ['v']);
  }
  const stranger = connect(t, servers, { tls: tls('root'), token: 'wrong' });
  await assert.rejects(stranger.put('k/row', 'x'), { name: 'NotExecutedError', status: 'UNAUTHENTICATED' });
});

test("the server's certificate is verified", async (t) => {
  for (const [wrong, reason] of [[{ ca: undefined }, /certificate/], [{ serverName: '127.0.0.99' }, /altnames/]]) {
    const db = connect(t, servers, { tls: { ...tls('root'), ...wrong }, timeoutMs: 300 });
    await until(() => db.put('k/row', 'x').then(assert.fail, (error) => error.name === 'NotExecutedError' && reason.test(error.message)));
  }
});
