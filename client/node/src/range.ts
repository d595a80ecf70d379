// Scans and range deletions.
import * as check from './check';
import type { Connection } from './connection';
import { bounds, entry } from './messages';
import { Outcome } from './outcome';
import { CALL_OPTIONS, Retry } from './retry';
import { service } from './service';
import { stream, throwIfAborted } from './stream';
import type { DeleteRangeOptions, Entry, ScanOptions } from './types';

const RANGE_OPTIONS = ['prefix', 'start', 'end', ...CALL_OPTIONS];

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
  const { onProgress } = options;
  if (onProgress !== undefined && typeof onProgress !== 'function') throw check.wrongType('onProgress', 'a function', onProgress);
  // A bound from an unset variable must not widen the range.
  for (const name of ['prefix', 'start', 'end'] as const) {
    if (name in options) check.key(name, options[name]);
  }
  const range = { ...bounds(options), all: check.optional(check.boolean, 'all', options.all) };
  if (!Object.values(range).some(Boolean)) {
    throw new TypeError('deleteRange needs a prefix, start or end; to delete every key, set all: true');
  }
  let deleted = 0;
  let deletedEarlier = 0; // by the attempts before this one
  let done = false;
  const request = () => {
    deletedEarlier = deleted;
    return range;
  };
  const outcome = new Outcome('write');
  const retry = new Retry(connection, options, connection.closing.signal);
  for await (const progress of stream(retry, { method: service.DeleteRange, request, outcome, isComplete: () => done })) {
    deleted = deletedEarlier + Number(progress.deleted);
    if (deleted > 0) outcome.markUncertain();
    onProgress?.(deleted);
    done = progress.done;
    if (done) break;
  }
  return deleted;
}
