import { batch, type BatchResult } from './batch';
import { getMany, putMany, snapshot } from './bulk';
import * as check from './check';
import { Connection } from './connection';
import { Acquisition, leaderOf, lockKey, observe } from './election';
import { NotExecutedError } from './errors';
import { runTransaction } from './interactive';
import { get, ignoreNotFound, transact } from './keys';
import { type Lease, Lock } from './lock';
import { type KeyRequest, keyRequest, requestId } from './messages';
import { count, deleteRange, scan } from './range';
import { CALL_OPTIONS, unary } from './retry';
import { type Method, service } from './service';
import { onAbort } from './signals';
import { Tx } from './tx';
import type {
  Bytes, CallOptions, ClientOptions, CountOptions, DeleteRangeOptions, Entry, GetOptions, Int64, Leader, LockOptions, Operation, Scan,
  ScanOptions, Transaction, TtlOptions, WatchEvent, WatchOptions, Write, WriteOptions,
} from './types';
import { Watch } from './watch';

const GET_OPTIONS = ['maxStalenessMs', ...CALL_OPTIONS];
const WRITE_OPTIONS = ['requestId', ...CALL_OPTIONS];
const TTL_OPTIONS = ['ttlMs', 'keepTtl', ...WRITE_OPTIONS];

/**
 * A client of one cluster. It connects at the first call, and retries until the call's timeout. A write that resolves was
 * executed exactly once. A call that fails rejects with NotExecutedError or UnknownOutcomeError.
 */
export class Client {
  readonly #connection: Connection;
  readonly #calls = new Set<Promise<unknown>>();

  /** Connects to SHARDKV_CONTROLLERS, or else to the profile's nodes, or else to a local node. */
  constructor(options?: ClientOptions);
  /** @param addresses Any servers or load balancers as 'host:port', in an array or separated by commas. */
  constructor(addresses: string | readonly string[] | undefined, options?: ClientOptions);
  constructor(first?: unknown, options?: ClientOptions) {
    this.#connection = options === undefined && check.isObject(first)
      ? new Connection(undefined, first as ClientOptions)
      : new Connection(first, options ?? {});
  }

  /** Returns undefined if the key does not exist. */
  async get(key: Bytes, options: GetOptions = {}): Promise<Entry | undefined> {
    check.object('options', options, GET_OPTIONS);
    return this.#run(() => get(this.#connection, check.key('key', key), options));
  }

  /** Reads any number of keys in batches. For an atomic read, use snapshot. The timeout applies to each batch. */
  async getMany(keys: readonly Bytes[], options: GetOptions = {}): Promise<(Entry | undefined)[]> {
    check.object('options', options, GET_OPTIONS);
    return this.#run(() => getMany(this.#connection, check.keys(keys), options));
  }

  /** It does not transfer the value to the client. */
  async exists(key: Bytes, options: CallOptions = {}): Promise<boolean> {
    return (await this.ttl(key, options)) !== undefined;
  }

  /** Returns the milliseconds until the key expires, Infinity if it has no TTL, or undefined if it does not exist. */
  async ttl(key: Bytes, options: CallOptions = {}): Promise<number | undefined> {
    check.object('options', options, CALL_OPTIONS);
    const found = await this.#run(() => get(this.#connection, check.key('key', key), options, true));
    return found && (found.ttlMs ?? Infinity);
  }

  /**
   * Writes any number of keys in batches, not atomically, and returns their versions. The last value of a repeated key wins.
   * The timeout applies to each batch. If it fails after some keys were written, it throws UnknownOutcomeError.
   */
  async putMany(pairs: Iterable<readonly [Bytes, Bytes]>, options: TtlOptions & CallOptions = {}): Promise<bigint[]> {
    check.object('options', options, ['ttlMs', 'keepTtl', ...CALL_OPTIONS]);
    return this.#run(() => putMany(this.#connection, pairs, options));
  }

  /** Returns the new version. */
  async put(key: Bytes, value: Bytes, options: TtlOptions & WriteOptions = {}): Promise<bigint> {
    return BigInt((await this.#write(service.Put, { type: 'put', key, value }, options, TTL_OPTIONS)).version);
  }

  /** Creates the key if it does not exist, and keeps its TTL. Returns the new version. */
  async append(key: Bytes, value: Bytes, options: WriteOptions = {}): Promise<bigint> {
    return BigInt((await this.#write(service.Append, { type: 'append', key, value }, options)).version);
  }

  /** Also succeeds if the key does not exist. */
  async delete(key: Bytes, options: WriteOptions = {}): Promise<void> {
    await this.#write(service.Delete, { type: 'delete', key }, options);
  }

  /** Returns the new version, or throws VersionMismatchError. Version 0 means that the key must not exist. */
  async compareAndSet(key: Bytes, value: Bytes, expectedVersion: Int64, options: TtlOptions & WriteOptions = {}): Promise<bigint> {
    const write = { type: 'compareAndSet', key, value, expectedVersion } as const;
    return BigInt((await this.#write(service.CompareAndSet, write, options, TTL_OPTIONS)).version);
  }

  /** Adds to a signed 64-bit decimal counter, and returns the sum. A missing key counts as 0. */
  async increment(key: Bytes, delta: Int64 = 1, options: TtlOptions & WriteOptions = {}): Promise<bigint> {
    return BigInt((await this.#write(service.Increment, { type: 'increment', key, delta }, options, TTL_OPTIONS)).value);
  }

  /** Sets the key's TTL. Returns false if the key does not exist. */
  async touch(key: Bytes, ttlMs: number, options: WriteOptions = {}): Promise<boolean> {
    return Boolean(await this.#write(service.Touch, { type: 'touch', key, ttlMs }, options).catch(ignoreNotFound));
  }

  /** Removes the key's TTL. Returns false if the key does not exist. */
  async persist(key: Bytes, options: WriteOptions = {}): Promise<boolean> {
    return Boolean(await this.#write(service.Persist, { type: 'persist', key }, options).catch(ignoreNotFound));
  }

  /** Runs up to 4,096 independent operations, in no order. Like Promise.allSettled, it reports failures in the results. */
  async batch(operations: readonly Operation[], options: CallOptions = {}): Promise<BatchResult[]> {
    check.object('options', options, CALL_OPTIONS);
    return this.#run(() => batch(this.#connection, operations, options));
  }

  /**
   * Applies all mutations atomically, or throws ConditionFailedError. Returns the version of the last key written, which may
   * be 0n if the keys are in several shards.
   */
  async transaction(transaction: Transaction, options: WriteOptions = {}): Promise<bigint> {
    check.object('options', options, WRITE_OPTIONS);
    return this.#run(() => transact(this.#connection, transaction, options));
  }

  /**
   * Runs `body` as one strictly serializable transaction, and returns its value. After a conflict or the failure of a server,
   * `body` runs again, so it should have no other effects. An error that it throws aborts the transaction.
   */
  async transact<T>(body: (tx: Tx) => T | PromiseLike<T>, options: CallOptions = {}): Promise<T> {
    check.callback('body', body);
    check.object('options', options, CALL_OPTIONS);
    return this.#run(() => runTransaction(this.#connection, body, options));
  }

  /** Returns a function that runs `body` with transact. If its first argument is a Tx, it joins that transaction instead. */
  transactional<Arguments extends unknown[], T>(
    body: (tx: Tx, ...rest: Arguments) => T | PromiseLike<T>, options: CallOptions = {},
  ): (...given: Arguments | [Tx, ...Arguments]) => Promise<T> {
    check.callback('body', body);
    check.object('options', options, CALL_OPTIONS);
    return async (...given) => {
      const [first, ...rest] = given;
      if (!(first instanceof Tx)) return this.transact((tx) => body(tx, ...(given as Arguments)), options);
      if (!first.belongsTo(this.#connection)) throw new TypeError('the transaction belongs to another client');
      return body(first, ...(rest as Arguments));
    };
  }

  /** Reads keys at one point in time. */
  async snapshot(keys: readonly Bytes[], options: CallOptions = {}): Promise<(Omit<Entry, 'ttlMs'> | undefined)[]> {
    check.object('options', options, CALL_OPTIONS);
    return this.#run(() => snapshot(this.#connection, check.keys(keys), options));
  }

  /** Yields each key once, in byte order. If its server fails, it resumes on another one. */
  scan(options: ScanOptions = {}): Scan {
    return scan(this.#connection, options);
  }

  /** Counts the keys that scan would yield. It reads every such key, but no values. */
  count(options: CountOptions = {}): Promise<number> {
    return count(this.#connection, options);
  }

  /** Resolves when the watch is established, so that it delivers every later write. The result can also be iterated directly. */
  watch(options: WatchOptions = {}): Promise<Watch> & AsyncIterable<WatchEvent> {
    const opening = Watch.open(this.#connection, options);
    return Object.assign(opening, {
      async* [Symbol.asyncIterator]() {
        yield* await opening;
      },
    });
  }

  /**
   * Deletes the keys that a scan finds, in batches and not atomically, and returns their number. Once it has resolved, none of
   * its requests can delete a newer value.
   */
  deleteRange(options: DeleteRangeOptions): Promise<number> {
    return deleteRange(this.#connection, options);
  }

  /** Waits until it has the lock. To limit the wait, pass `signal: AbortSignal.timeout(ms)`. */
  lock(name: Bytes, options: LockOptions = {}): Promise<Lock> {
    return this.#run(async () => this.#hold(await new Acquisition(this.#connection, name, options).wait()));
  }

  /** Returns undefined if the lock has another holder. */
  tryLock(name: Bytes, options: LockOptions = {}): Promise<Lock | undefined> {
    return this.#run(async () => {
      const lease = await new Acquisition(this.#connection, name, options).tryOnce();
      return lease && this.#hold(lease);
    });
  }

  /** Waits until this client is the leader, and publishes `value`. To resign, release the lock. */
  async campaign(name: Bytes, value: Bytes, options: Omit<LockOptions, 'value'> = {}): Promise<Lock> {
    check.object('options', options, ['ttlMs', 'signal']);
    return this.lock(name, { ...options, value: check.bytes('value', value) });
  }

  /** Returns undefined if there is no leader. */
  async leader(name: Bytes, options: CallOptions = {}): Promise<Leader | undefined> {
    return leaderOf(await this.get(lockKey(name), options));
  }

  /** Yields the current leader, and again when it changes. undefined means that no leader is known, as during an outage. */
  observe(name: Bytes, options: CallOptions = {}): AsyncGenerator<Leader | undefined, void> {
    return observe(this.#connection, name, options);
  }

  /** Stops streams, releases locks, waits for the calls in flight, and disconnects. */
  async close(): Promise<void> {
    this.#connection.closing.abort(new Error('the client is closed'));
    while (this.#calls.size > 0) await Promise.allSettled(this.#calls);
    this.#connection.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Makes close() wait for a call. It also marks the call's rejection as handled. */
  #track(call: Promise<unknown>): void {
    const forget = () => this.#calls.delete(call);
    this.#calls.add(call);
    call.then(forget, forget);
  }

  async #run<T>(start: () => Promise<T>): Promise<T> {
    if (this.#connection.closing.signal.aborted) throw new NotExecutedError('the client is closed', 'CANCELLED');
    const call = start();
    this.#track(call);
    return call;
  }

  #write<Response>(method: Method<KeyRequest, Response>, write: Write, options: WriteOptions, allowed = WRITE_OPTIONS): Promise<Response> {
    check.object('options', options, allowed);
    const request = { ...keyRequest({ ...options, ...write }), requestId: requestId(options.requestId) };
    return this.#run(() => unary(this.#connection, method, request, options));
  }

  #hold(lease: Lease): Lock {
    const lock = new Lock(this.#connection, lease, (release) => this.#track(release));
    const subscription = onAbort([this.#connection.closing.signal], () => void lock.release());
    onAbort([lock.signal], () => subscription[Symbol.dispose]());
    return lock;
  }
}
