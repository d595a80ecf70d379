// Settings from the environment and the profile. The cluster is that of credentials.test.mjs.
import assert from 'node:assert/strict';
import { copyFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { Client } from 'shardkv';
import { HANG_MS, mock, servers } from './support.mjs';

const [secure] = servers;
const ROOT = { SHARDKV_TLS_CA: 'ca.pem', SHARDKV_TLS_CERT: 'root.pem', SHARDKV_TLS_KEY: 'root.key' };
const READER = { ...ROOT, SHARDKV_TLS_CERT: 'reader.pem', SHARDKV_TLS_KEY: 'reader.key' };
const SHARDKV_TOKEN = readFileSync('reader.token', 'utf8');

function create(variables, ...parameters) {
  const saved = process.env;
  process.env = { no_grpc_proxy: saved.no_grpc_proxy, ...variables };
  try {
    return new Client(...parameters);
  } finally {
    process.env = saved;
  }
}

const put = (db, timeoutMs = HANG_MS) => db.put('k/settings', '', { timeoutMs }).then(() => 'OK', (error) => error.status).finally(() => db.close());

function profile(directory, nodes) {
  mkdirSync(directory, { recursive: true });
  writeFileSync(`${directory}/controllers`, `${nodes}\n`);
  Object.values(ROOT).forEach((name) => copyFileSync(name, `${directory}/${name}`));
  return directory;
}

const shifted = (offset) => secure.replace(/\d+$/, (port) => Number(port) + offset);

test('options precede variables, which precede the profile', async () => {
  const SHARDKV_PROFILE = profile('home/.config/shardkv', secure);
  const [ca, cert, key] = Object.values(ROOT).map((name) => readFileSync(name));
  profile('near/shardkv', shifted(-99));
  for (const [expected, ...parameters] of [
    ['OK', { ...ROOT, SHARDKV_CONTROLLERS: secure }],
    ['OK', { ...ROOT, SHARDKV_CONTROLLERS: 'invalid' }, secure],
    ['OK', { SHARDKV_PROFILE, SHARDKV_CONTROLLERS: '', SHARDKV_TLS_CA: '' }],
    ['OK', { HOME: 'home' }, secure],
    ['OK', { XDG_CONFIG_HOME: 'near', SHARDKV_CONTROLLERS: secure }],
    ['OK', READER, secure, { tls: { ca, cert, key } }],
    ['PERMISSION_DENIED', { SHARDKV_TOKEN }, secure, { tls: { ca, cert, key } }],
    ['PERMISSION_DENIED', { ...READER, SHARDKV_PROFILE }],
    ['PERMISSION_DENIED', { ...ROOT, SHARDKV_TOKEN }, secure],
    ['PERMISSION_DENIED', { SHARDKV_PROFILE, SHARDKV_TOKEN: 'wrong' }, { tokenFile: 'reader.token' }],
  ]) {
    assert.equal(await put(create(...parameters)), expected, String(Object.keys(parameters[0])));
  }
});

test('a client with TLS files or a token sends nothing to a plaintext server', async (t) => {
  let count = 0;
  const plain = await mock(t, { Put: (_, reply) => reply(null, { version: ++count }) });
  assert.equal(await put(create({}, plain)), 'OK');
  const secured = [create(ROOT, plain), create({ ...ROOT, SHARDKV_CONTROLLERS: plain }), create(ROOT, plain, { token: 't' })];
  assert.deepEqual(await Promise.all(secured.map((db) => put(db, 300))), Array(3).fill('UNAVAILABLE'));
  assert.throws(() => create({ SHARDKV_TOKEN }, plain), /unset SHARDKV_TOKEN/);
  assert.equal(count, 1);
});

test('unusable settings are named', () => {
  profile('far/shardkv', shifted(-100));
  for (const [variables, expected] of [
    [{ SHARDKV_CONTROLLERS: 'no port' }, /'no port' in SHARDKV_CONTROLLERS/],
    [{ SHARDKV_CONTROLLERS: '', SHARDKV_PROFILE: 'missing' }, /SHARDKV_PROFILE is 'missing'/],
    [{ SHARDKV_TLS_CA: 'ca.pem' }, /SHARDKV_TLS_CERT is not set/],
    [{ ...ROOT, SHARDKV_TLS_KEY: 'missing' }, /'missing' from SHARDKV_TLS_KEY/],
    [{ ...ROOT, SHARDKV_TLS_KEY: readFileSync('root.key', 'utf8') }, /not its contents$/],
    [{ SHARDKV_TLS_CLIENT_MODE: 'required', XDG_CONFIG_HOME: 'far' }, /no TLS files/],
  ]) {
    assert.throws(() => create({ SHARDKV_CONTROLLERS: secure, ...variables }), expected);
  }
});
