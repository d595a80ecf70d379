// Reads and writes of more keys than one message holds.
import { batch, type BatchResult } from './batch';
import * as check from './check';
import type { Connection } from './connection';
import { NotExecutedError, ShardkvError, UnknownOutcomeError } from './errors';
import type { Entry__Output } from './generated/shardkv/api/v1/Entry';
import { chunks, entry, payloadBytes } from './messages';
import { Retry, unary } from './retry';
import { service } from './service';
import { stream } from './stream';
import type { Bytes, CallOptions, Entry, GetOptions, TtlOptions } from './types';

/** Throws if an operation has failed. An unknown outcome takes precedence. */
export function successes(results: BatchResult[]): (BatchResult & { ok: true })[] {
  const errors = results.flatMap((result) => (result.ok ? [] : [result.error]));
  if (errors[0]) throw errors.find((error) => error instanceof UnknownOutcomeError) ?? errors[0];
  return results.filter((result) => result.ok);
}

/** A call that has changed some keys must not report "not executed". */
export function partialFailure(error: unknown, count: number, verb: 'written' | 'deleted'): unknown {
  if (!(error instanceof ShardkvError) || (count === 0 && error instanceof NotExecutedError)) return error;
  return new UnknownOutcomeError(`${count} keys were ${verb} before a failure: ${error.message}`, error.status, { cause: error, code: error.code });
}

export async function getMany(connection: Connection, keys: Buffer[], options: GetOptions): Promise<(Entry | undefined)[]> {
  const { maxStalenessMs } = options;
  const entries = [];
  for (const chunk of chunks(keys, (key) => key.length)) {
    const results = await batch(connection, chunk.map((key) => ({ type: 'get', key, maxStalenessMs })), options);
    entries.push(...successes(results).map((result) => result.entry));
  }
  return entries;
}

export async function putMany(connection: Connection, pairs: Iterable<readonly [Bytes, Bytes]>, options: TtlOptions & CallOptions): Promise<bigint[]> {
  if (typeof pairs?.[Symbol.iterator] !== 'function') throw check.wrongType('pairs', 'a Map or an iterable of [key, value]', pairs);
  const rows = Array.from(pairs, (pair, index) => {
    if (!Array.isArray(pair) || pair.length !== 2) throw check.wrongType(`pairs[${index}]`, '[key, value]', pair);
    const key = check.key(`pairs[${index}][0]`, pair[0]);
    return { id: key.toString('latin1'), key, value: check.bytes(`pairs[${index}][1]`, pair[1]) };
  });
  const { ttlMs, keepTtl } = options;
  const latest = new Map(rows.map((row) => [row.id, row])); // A batch has no order.
  const versions = new Map<string | undefined, bigint | undefined>();
  try {
    for (const chunk of chunks(latest.values(), payloadBytes)) {
      const results = await batch(connection, chunk.map(({ key, value }) => ({ type: 'put', key, value, ttlMs, keepTtl })), options);
      results.forEach((result, index) => result.ok && versions.set(chunk[index]?.id, result.version));
      successes(results);
    }
  } catch (error) {
    throw partialFailure(error, versions.size, 'written');
  }
  return rows.map((row) => versions.get(row.id) as bigint);
}

/** Tries the unary call first, which is cheaper. */
export async function snapshot(connection: Connection, keys: Buffer[], options: CallOptions): Promise<(Entry | undefined)[]> {
  let pages: Entry__Output[][] = [];
  try {
    if (keys.length > 0) pages = [(await unary(connection, service.SnapshotRead, { keys }, options)).entries];
  } catch (tooLarge) {
    if (!(tooLarge instanceof NotExecutedError) || tooLarge.code !== 'TOO_LARGE') throw tooLarge;
    const retry = new Retry(connection, options);
    for await (const page of stream(retry, { method: service.SnapshotStream, request: () => ({ keys }), pinned: true })) pages.push(page.entries);
  }
  return pages.flat().map((row) => (row.version === '0' ? undefined : entry(row.key, row)));
}
