import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import grpc from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';
import { Client } from 'shardkv';

export const HANG_MS = 60_000;
export const servers = process.argv[2]?.split(',');
const { KeyValue } = grpc.loadPackageDefinition(loadSync('shardkv_api.proto', { longs: String, enums: String })).shardkv.api.v1;

export function connect(t, addresses = servers, options = {}) {
  const db = new Client(addresses, { timeoutMs: HANG_MS, ...options });
  t.after(() => db.close());
  return db;
}

/** Starts a scripted server, and returns its address. */
export async function mock(t, handlers) {
  const server = new grpc.Server({ 'grpc.max_concurrent_streams': 100 });
  server.addService(KeyValue.service, handlers);
  const port = await promisify(server.bindAsync).call(server, '127.0.0.1:0', grpc.ServerCredentials.createInsecure());
  t.after(() => server.forceShutdown());
  return `127.0.0.1:${port}`;
}

export function stubOf(t, address) {
  const stub = new KeyValue(address, grpc.credentials.createInsecure());
  t.after(() => stub.close());
  return stub;
}

/** Forwards unary calls to a real server. A reply is lost if `dropsReply()` is true. */
export function proxy(t, address, dropsReply) {
  const stub = stubOf(t, address);
  const methods = Object.keys(KeyValue.service).filter((name) => !KeyValue.service[name].responseStream);
  return mock(t, Object.fromEntries(methods.map((name) => [name, (call, reply) => {
    stub[name](call.request, (...result) => (dropsReply() ? reply(failure('UNAVAILABLE')) : reply(...result)));
  }])));
}

export function failure(status, trailers = {}) {
  const metadata = new grpc.Metadata();
  Object.entries(trailers).forEach(([name, value]) => metadata.set(`shardkv-${name}`, String(value)));
  return { code: grpc.status[status], details: 'scripted', metadata };
}

export const collect = (iterable, convert = (item) => String(item.key)) => Array.fromAsync(iterable, convert);

export async function until(condition) {
  const deadline = performance.now() + HANG_MS;
  while (!(await condition())) {
    assert.ok(performance.now() < deadline, `still false: ${condition}`);
    await sleep(5);
  }
}

export async function putAll(db, keys, value) {
  const results = await db.batch(keys.map((key) => ({ type: 'put', key, value })));
  results.forEach((result) => assert.ifError(result.error));
}

export const numbered = (prefix, count) => Array.from({ length: count }, (_, i) => prefix + String(i).padStart(5, '0'));
export const next = async (iterator) => (await iterator.next()).value;
