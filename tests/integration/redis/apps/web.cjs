// Express sessions, a rate limiter and Redlock. The arguments are the URLs of two gateways.
const assert = require('node:assert/strict');
const { once } = require('node:events');
const { test } = require('node:test');
// This package exports its name only to `import`, which ignores NODE_PATH.
const { RedisStore } = require(`${process.env.NODE_PATH}/connect-redis/dist/connect-redis.js`);
const express = require('express');
const session = require('express-session');
const { Redis } = require('ioredis');
const { RateLimiterRedis, RateLimiterRes } = require('rate-limiter-flexible');
const { createClient } = require('redis');
const Redlock = require('redlock');

const urls = process.argv.slice(2);
const HOUR_MS = 3600 * 1000;

function connectAll(t) {
  const clients = urls.map((url) => new Redis(url));
  t.after(() => clients.forEach((client) => client.disconnect()));
  return clients;
}

async function startSite(t, url) {
  const client = await createClient({ url }).connect();
  const store = new RedisStore({ client });
  const server = express()
    .use(session({ store, secret: 'test', resave: false, saveUninitialized: false, cookie: { maxAge: HOUR_MS } }))
    .get('/visit', (request, response) => response.json((request.session.visits = (request.session.visits ?? 0) + 1)))
    .get('/visits', (request, response) => response.json(request.session.visits ?? 0))
    .get('/logout', (request, response) => request.session.destroy((error) => response.json(!error)))
    .listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => {
    server.close();
    client.destroy();
  });
  return { store, origin: `http://127.0.0.1:${server.address().port}` };
}

test('two sites share a session', async (t) => {
  const [one, other] = await Promise.all(urls.map((url) => startSite(t, url)));
  let cookie = '';
  async function get(site, path) {
    const response = await fetch(site.origin + path, { headers: { cookie } });
    cookie = response.headers.get('set-cookie')?.split(';')[0] ?? cookie;
    return response.json();
  }
  assert.equal(await get(one, '/visit'), 1);
  assert.equal(await get(other, '/visit'), 2);
  assert.equal(await get(one, '/visits'), 2);
  assert.deepEqual((await one.store.all()).map((stored) => stored.visits), [2]);
  assert.equal(await get(other, '/logout'), true);
  assert.equal(await get(one, '/visits'), 0);
  assert.equal(await one.store.length(), 0);
});

test('a rate limiter admits exactly its limit', async (t) => {
  const limiters = connectAll(t).map((storeClient) => new RateLimiterRedis({ storeClient, points: 25, duration: 3600 }));
  const results = await Promise.allSettled(Array.from({ length: 60 }, (_, i) => limiters[i % 2].consume('user')));
  assert.equal(results.filter(({ status }) => status === 'fulfilled').length, 25);
  assert.equal(results.filter(({ reason }) => reason instanceof RateLimiterRes && reason.msBeforeNext > 0).length, 35);
});

test('Redlock has one holder at a time, and outlives a holder that never unlocks', async (t) => {
  const managers = connectAll(t).map((client) => new Redlock([client], { retryCount: 3000, retryDelay: 20, retryJitter: 10 }));
  const resources = ['lock:a', 'lock:b', 'lock:c'];
  let holders = 0;
  await Promise.all(Array.from({ length: 10 }, async (_, i) => {
    const lock = await managers[i % 2].lock(resources, HOUR_MS);
    assert.equal(++holders, 1);
    await lock.extend(HOUR_MS);
    holders--;
    await lock.unlock();
  }));
  await managers[0].lock(resources[0], 500);
  await (await managers[1].lock(resources[0], HOUR_MS)).unlock();
});
