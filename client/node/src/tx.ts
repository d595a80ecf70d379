import type { Attempt } from './attempt';
import * as check from './check';
import type { Connection } from './connection';
import type { Entry__Output } from './generated/shardkv/api/v1/Entry';
import type { InteractRequest } from './generated/shardkv/api/v1/InteractRequest';
import { conditionRequest, entry, keyRequest, payloadBytes, SCAN_OPTIONS, scanRequest } from './messages';
import type { Bytes, Condition, Entry, Int64, Mutation, TtlOptions, TxScanOptions } from './types';

const OWN_WRITE_VERSION = String(2n ** 64n - 1n);

const present = (row: Entry__Output): Entry => entry(row.key, row.version === OWN_WRITE_VERSION ? { ...row, version: '0' } : row);
const optional = (row?: Entry__Output): Entry | undefined => (row && row.version !== '0' ? present(row) : undefined);

/**
 * What the function of Client.transact receives. Its calls take effect in the order in which they were made. Writes are
 * buffered, and need no `await`. Reads see them, with the version 0n. An invalid argument throws synchronously.
 */
export class Tx {
  readonly #attempt: Attempt;

  /** @internal */
  constructor(attempt: Attempt) {
    this.#attempt = attempt;
  }

  /** @internal */
  belongsTo(connection: Connection): boolean {
    return this.#attempt.interaction.retry.connection === connection;
  }

  /** Returns undefined if the key does not exist. */
  get(key: Bytes): Promise<Omit<Entry, 'ttlMs'> | undefined> {
    return this.#read({ get: { keys: [check.key('key', key)] } }, ([row]) => optional(row));
  }

  /** Reads the keys in one round trip. */
  getMany(keys: readonly Bytes[]): Promise<(Omit<Entry, 'ttlMs'> | undefined)[]> {
    return this.#read({ get: { keys: check.keys(keys) } }, (rows) => rows.map(optional));
  }

  /** Reads the whole range, up to its limit. Await the result, or iterate it with `for await`. */
  scan(options: TxScanOptions = {}): Promise<Entry[]> & AsyncIterable<Entry> {
    check.object('options', options, SCAN_OPTIONS);
    const entries = this.#read({ scan: scanRequest(options) }, (rows) => rows.map(present));
    return Object.assign(entries, {
      async* [Symbol.asyncIterator]() {
        yield* await entries;
      },
    });
  }

  put(key: Bytes, value: Bytes, options: TtlOptions = {}): void {
    this.#write({ type: 'put', key, value }, options);
  }

  append(key: Bytes, value: Bytes): void {
    this.#write({ type: 'append', key, value });
  }

  delete(key: Bytes): void {
    this.#write({ type: 'delete', key });
  }

  /** It does not read the key, so concurrent increments do not conflict. */
  increment(key: Bytes, delta: Int64 = 1, options: TtlOptions = {}): void {
    this.#write({ type: 'increment', key, delta }, options);
  }

  /** Adds a condition on the stored data, such as Lock.guard. If it is false at the commit, transact throws ConditionFailedError. */
  require(condition: Condition): void {
    const request = conditionRequest('condition', condition);
    this.#attempt.add({ condition: request, bytes: payloadBytes(request) });
  }

  #read<T>(action: InteractRequest, convert: (rows: Entry__Output[]) => T): Promise<T> {
    const result = this.#attempt.read(action).then(convert);
    // A conflict rejects all queued reads, but the function awaits only the first. The others must not crash the process.
    result.catch(() => undefined);
    return result;
  }

  #write(mutation: Mutation, options: TtlOptions = {}): void {
    check.object('options', options, ['ttlMs', 'keepTtl']);
    const request = keyRequest({ ...options, ...mutation });
    this.#attempt.add({ mutation: { [mutation.type]: request }, bytes: payloadBytes(request) });
  }
}
