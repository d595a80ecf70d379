// Compiled against the installed package, as an ES module and as CommonJS. It is not run.
import { Client, type Entry, type Tx, VersionMismatchError } from 'shardkv';

export async function use(db: Client): Promise<Entry | bigint | undefined> {
  // @ts-expect-error A value is not a number.
  await db.put('key', 1);
  // @ts-expect-error The option is ttlMs.
  await db.put('key', 'value', { ttl: 1 });
  // @ts-expect-error The key may not exist.
  (await db.get('key')).value.toString();
  for await (const entry of db.scan({ prefix: new Uint8Array(1) })) return entry;
  for await (const event of db.watch({ key: 'key' })) {
    if (event.type === 'put') return event.version;
  }
  for (const result of await db.batch([{ type: 'increment', key: 'key' }])) {
    if (!result.ok && result.error instanceof VersionMismatchError) return result.error.currentVersion;
  }
  const read = db.transactional((tx: Tx, key: string) => tx.get(key));
  // @ts-expect-error The key is a string.
  await read(1);
  (await new Client({ timeoutMs: 1 }).transact((tx) => read(tx, 'key')))?.value.equals(db.scan().cursor);
  await using lock = await db.lock('name');
  return await db.transaction({ conditions: [lock.guard], mutations: [{ type: 'increment', key: 'key', delta: lock.token }] });
}
