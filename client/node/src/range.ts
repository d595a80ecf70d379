// Scans and range deletions.
import { batch } from './batch';
import { partialFailure, successes } from './bulk';
import * as check from './check';
import type { Connection } from './connection';
import { cursorAfter } from './cursor';
import { entry, RANGE_OPTIONS, SCAN_OPTIONS, scanRequest } from './messages';
import { CALL_OPTIONS, Retry } from './retry';
import { service } from './service';
import { stream, throwIfAborted } from './stream';
import type { CountOptions, DeleteRangeOptions, Entry, Scan, ScanOptions } from './types';

const DELETE_BATCH_KEYS = 1024;
const DELETE_BATCH_KEYS_MAX = 4096;
const DELETE_OPTIONS = ['all', 'dryRun', 'skipCount', 'batchKeys', 'onProgress'];

function parseScan(options: ScanOptions) {
  check.object('options', options, [...SCAN_OPTIONS, 'consistent', 'cursor', ...CALL_OPTIONS]);
  if (typeof options.cursor === 'string') throw check.wrongType('cursor', "a Buffer, such as Buffer.from(text, 'base64url')", options.cursor);
  return {
    ...scanRequest(options),
    consistent: check.optional(check.boolean, 'consistent', options.consistent),
    cursor: check.optional(check.bytes, 'cursor', options.cursor, 0, 2 * check.KEY_BYTES_MAX),
  };
}

export function scan(connection: Connection, options: ScanOptions): Scan {
  let parsed: ReturnType<typeof parseScan> | undefined; // Invalid options fail the iteration, not this call.
  let lastKey: Buffer | undefined;
  let changed = false;
  async function* entries(): AsyncGenerator<Entry, void> {
    const request = (parsed ??= parseScan(options));
    const retry = new Retry(connection, options, connection.closing.signal);
    const open = () => {
      changed = lastKey !== undefined; // A resumed scan reads a later state.
      return request;
    };
    for await (const page of stream(retry, { method: service.Scan, request: open, pinned: request.consistent })) {
      changed ||= !page.unchanged && !request.consistent;
      for (const row of page.entries) {
        throwIfAborted(retry);
        lastKey = row.key;
        yield entry(Buffer.from(row.key), row);
        if (request.limit !== undefined && --request.limit === 0) return;
      }
      if (page.cursor.length > 0) request.cursor = page.cursor;
    }
  }
  const cursor = () => {
    parsed ??= parseScan(options);
    return !lastKey && parsed.cursor?.length ? Buffer.from(parsed.cursor) : cursorAfter(parsed, lastKey);
  };
  return Object.defineProperties(entries(), { cursor: { get: cursor }, changed: { get: () => changed } }) as Scan;
}

export async function count(connection: Connection, options: CountOptions): Promise<number> {
  check.object('options', options, [...RANGE_OPTIONS, 'tag', 'consistent', ...CALL_OPTIONS]);
  const keys = scan(connection, { ...options, keysOnly: true });
  let total = 0;
  while (!(await keys.next()).done) total++;
  return total;
}

async function deleteOnServer(connection: Connection, options: DeleteRangeOptions): Promise<number> {
  const { prefix, start, end } = scanRequest(options);
  const request = () => ({ prefix, start, end, all: true, skipCount: true });
  const retry = new Retry(connection, options, connection.closing.signal);
  let deleted = 0;
  let done = false;
  for await (const response of stream(retry, { method: service.DeleteRange, request, isComplete: () => done, writes: true })) {
    deleted = Number(response.deleted);
    done = response.done;
    options.onProgress?.(deleted);
  }
  return deleted;
}

export async function deleteRange(connection: Connection, options: DeleteRangeOptions): Promise<number> {
  check.object('options', options, [...RANGE_OPTIONS, ...DELETE_OPTIONS, ...CALL_OPTIONS]);
  const { onProgress } = options;
  check.optional(check.callback, 'onProgress', onProgress);
  const batchKeys = check.optional(check.integer, 'batchKeys', options.batchKeys, 1, DELETE_BATCH_KEYS_MAX) ?? DELETE_BATCH_KEYS;
  // A bound from an unset variable must not widen the range.
  for (const name of RANGE_OPTIONS) {
    if (name in options) check.key(name, options[name]);
  }
  const { prefix, start, end } = scanRequest(options);
  if (!check.optional(check.boolean, 'all', options.all) && !prefix && !start && !end) {
    throw new TypeError('deleteRange needs a prefix, start or end; to delete every key, set all: true');
  }
  const callOptions = { timeoutMs: options.timeoutMs, signal: options.signal };
  if (check.optional(check.boolean, 'dryRun', options.dryRun)) return count(connection, { prefix, start, end, ...callOptions });
  if (check.optional(check.boolean, 'skipCount', options.skipCount) && options.batchKeys === undefined) {
    return deleteOnServer(connection, options);
  }
  // The servers' DeleteRange has no request ID. After a retry, its first attempt could go on and delete newer keys.
  let deleted = 0;
  let keys: Buffer[] = [];
  const flush = async () => {
    const results = await batch(connection, keys.map((key) => ({ type: 'delete', key })), callOptions);
    deleted += results.filter((result) => result.ok).length;
    keys = [];
    successes(results);
    onProgress?.(deleted);
  };
  try {
    for await (const { key } of scan(connection, { prefix, start, end, ...callOptions, keysOnly: true })) {
      if (keys.push(key) === batchKeys) await flush();
    }
    await flush();
  } catch (error) {
    throw partialFailure(error, deleted, 'deleted');
  }
  return deleted;
}
