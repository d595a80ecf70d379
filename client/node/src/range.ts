// Scans and range deletions.
import { batch } from './batch';
import * as check from './check';
import type { Connection } from './connection';
import { NotExecutedError, UnknownOutcomeError } from './errors';
import { bounds, entry } from './messages';
import { CALL_OPTIONS, Retry } from './retry';
import { service } from './service';
import { stream, throwIfAborted } from './stream';
import type { DeleteRangeOptions, Entry, ScanOptions } from './types';

const RANGE_OPTIONS = ['prefix', 'start', 'end', ...CALL_OPTIONS];
const DELETE_BATCH_KEYS = 1024;

export async function* scan(connection: Connection, options: ScanOptions): AsyncGenerator<Entry, void> {
  check.object('options', options, [...RANGE_OPTIONS, 'tag', 'limit', 'keysOnly', 'reverse', 'consistent']);
  const fixed = {
    ...bounds(options),
    tag: check.optional(check.key, 'tag', options.tag),
    keysOnly: check.optional(check.boolean, 'keysOnly', options.keysOnly),
    reverse: check.optional(check.boolean, 'reverse', options.reverse),
    consistent: check.optional(check.boolean, 'consistent', options.consistent),
  };
  let limit = check.optional(check.integer, 'limit', options.limit, 1);
  let cursor: Buffer | undefined;
  const retry = new Retry(connection, options, connection.closing.signal);
  const request = () => ({ ...fixed, limit, cursor });
  for await (const page of stream(retry, { method: service.Scan, request, pinned: fixed.consistent })) {
    for (const row of page.entries) {
      throwIfAborted(retry);
      yield entry(row.key, row);
      if (limit !== undefined && --limit === 0) return;
    }
    if (page.cursor.length > 0) cursor = page.cursor;
  }
}

export async function deleteRange(connection: Connection, options: DeleteRangeOptions): Promise<number> {
  check.object('options', options, [...RANGE_OPTIONS, 'all', 'onProgress']);
  const { prefix, start, end, onProgress } = options;
  if (onProgress !== undefined && typeof onProgress !== 'function') throw check.wrongType('onProgress', 'a function', onProgress);
  // A bound from an unset variable must not widen the range.
  for (const name of ['prefix', 'start', 'end'] as const) {
    if (name in options) check.key(name, options[name]);
  }
  const range = { ...bounds(options), all: check.optional(check.boolean, 'all', options.all) };
  if (!Object.values(range).some(Boolean)) {
    throw new TypeError('deleteRange needs a prefix, start or end; to delete every key, set all: true');
  }
  // The servers' DeleteRange has no request ID. After a retry, its first attempt could go on and delete newer keys.
  const callOptions = { timeoutMs: options.timeoutMs, signal: options.signal };
  let deleted = 0;
  let keys: Buffer[] = [];
  const flush = async () => {
    const results = await batch(connection, keys.map((key) => ({ type: 'delete', key })), callOptions);
    const errors = results.flatMap((result) => (result.ok ? [] : [result.error]));
    deleted += results.length - errors.length;
    keys = [];
    if (errors[0]) throw errors.find((error) => error instanceof UnknownOutcomeError) ?? errors[0];
    onProgress?.(deleted);
  };
  try {
    for await (const { key } of scan(connection, { prefix, start, end, ...callOptions, keysOnly: true })) {
      if (keys.push(key) === DELETE_BATCH_KEYS) await flush();
    }
    await flush();
  } catch (error) {
    if (deleted === 0 || !(error instanceof NotExecutedError)) throw error;
    throw new UnknownOutcomeError(`${deleted} keys were deleted before a failure: ${error.message}`, error.status, { cause: error });
  }
  return deleted;
}
