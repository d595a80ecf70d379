// Takes a lock once and prints its token. SIGTERM cancels the wait. Usage: waiter.mjs NAME TTL_MS
import { Client } from 'shardkv';

const db = new Client(process.env.SHARDKV_CONTROLLERS, { timeoutMs: 60_000 });
const stop = new AbortController();
process.once('SIGTERM', () => stop.abort());
try {
  const lock = await db.lock(process.argv[2], { ttlMs: Number(process.argv[3]), signal: stop.signal });
  console.log(String(lock.token));
} finally {
  await db.close();
}
