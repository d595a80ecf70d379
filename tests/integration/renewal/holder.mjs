// As holder.py, with the Node.js package.
import { createInterface } from 'node:readline';
import { Client } from 'shardkv';

const [key, tokenFile] = process.argv.slice(2);
const db = new Client({ timeoutMs: 60_000, tokenFile });
const lock = await db.lock(key, { ttlMs: 30_000 });
const events = (await db.watch({ key }))[Symbol.asyncIterator]();
for await (const value of createInterface({ input: process.stdin })) {
  await db.transaction({ conditions: [lock.guard], mutations: [{ type: 'put', key, value }] });
  let event;
  do {
    event = (await events.next()).value;
  } while (event.type !== 'put');
  console.log(String(event.value));
}
await db.close();
