// Acquires locks and observes their holders. docs/reference/lock-protocol.md specifies the protocol.
import * as check from './check';
import type { Connection } from './connection';
import { ConditionFailedError, NotExecutedError, ShardkvError } from './errors';
import { get, transact } from './keys';
import { type Lease, remainingMs } from './lock';
import { CLEANUP, LockQueue, randomId } from './lock-queue';
import { abortedBy, isTransient, Outcome } from './outcome';
import { CALL_OPTIONS } from './retry';
import { firstAborted, onAbort, stopwatch } from './signals';
import type { Bytes, CallOptions, Entry, Leader, LockOptions, Mutation } from './types';
import { Watch } from './watch';

const SUFFIX = Buffer.from('.lock');
const VALUE_BYTES_MAX = 64 << 10;
const TTL_MS_MIN = 500;

export function lockKey(name: Bytes): Buffer {
  return Buffer.concat([check.bytes('name', name, 1, check.KEY_BYTES_MAX - SUFFIX.length), SUFFIX]);
}

function parseRecord({ key, value }: Entry): Leader & { owner: string } {
  const [header, owner, token] = /^([0-9a-f]{32}) (\d{1,20}) /.exec(value.toString('latin1', 0, 64)) ?? [];
  if (!header || !owner || !token) {
    throw new NotExecutedError(`the key '${key.toString()}' contains data that is not a lock; choose another name`, 'FAILED_PRECONDITION');
  }
  return { owner, token: BigInt(token), value: value.subarray(header.length) };
}

/** A claim that has not been confirmed is not a leader. */
export function leaderOf(entry: Entry | undefined): Leader | undefined {
  const record = entry && parseRecord(entry);
  return record?.token ? { value: record.value, token: record.token } : undefined;
}

export class Acquisition {
  private readonly owner = randomId();
  private readonly stop = new AbortController();
  private readonly call = { signal: this.stop.signal };
  private readonly key: Buffer;
  private readonly value: Buffer;
  private readonly ttlMs: number;
  private readonly signal?: AbortSignal;
  private readonly queue: LockQueue;
  private mayOwnKey = false;
  private isWaiting = false;

  constructor(private readonly connection: Connection, name: Bytes, options: LockOptions) {
    check.object('options', options, ['ttlMs', 'value', 'signal']);
    this.key = lockKey(name);
    this.value = check.optional(check.bytes, 'value', options.value, 0, VALUE_BYTES_MAX) ?? Buffer.alloc(0);
    this.ttlMs = check.optional(check.integer, 'ttlMs', options.ttlMs, TTL_MS_MIN, check.TTL_MS_MAX) ?? 10_000;
    this.signal = check.optional(check.signal, 'signal', options.signal);
    this.queue = new LockQueue(connection, this.key, this.ttlMs, this.stop.signal);
  }

  /** Returns undefined if another client has the lock or waits for it. */
  tryOnce(): Promise<Lease | undefined> {
    return this.run(async () => ((await this.queue.predecessor(false)) ? undefined : this.attempt()));
  }

  /** Fails if the cluster is unreachable at first. Once it is waiting, it outlasts outages. */
  wait(): Promise<Lease> {
    return this.run(() => this.waitForTurn());
  }

  private async run<T>(acquire: () => Promise<T>): Promise<T> {
    const signals = [this.signal, this.connection.closing.signal];
    using _subscription = onAbort(signals, () => this.stop.abort(firstAborted(signals)?.reason));
    try {
      const result = await acquire().finally(() => this.queue.stopStaying());
      this.stop.signal.throwIfAborted();
      return result;
    } catch (error) {
      if (this.mayOwnKey) await this.withdraw().catch(() => undefined); // The TTL removes what this cannot.
      await this.queue.leave({ confirmed: false });
      // The caller does not hold the lock, even if the outcome of a claim is unknown.
      if (this.stop.signal.aborted) throw new Outcome('read').error(abortedBy(this.stop.signal));
      if (!(error instanceof ShardkvError) || error instanceof NotExecutedError) throw error;
      throw new NotExecutedError(`the lock '${this.key.toString()}' was not acquired: ${error.status}`, error.status, { cause: error });
    }
  }

  private async waitForTurn(): Promise<Lease> {
    for (;;) {
      try {
        const predecessor = this.mayOwnKey ? undefined : await this.queue.predecessor(true);
        const lease = predecessor ? undefined : await this.attempt();
        if (lease) return lease;
        this.isWaiting = true;
        await (this.queue.shouldJoin ? this.queue.join() : this.waitForRemoval(predecessor ?? this.key));
      } catch (error) {
        if (!this.isWaiting || this.stop.signal.aborted || !(error instanceof ShardkvError) || !isTransient(error)) throw error;
      }
    }
  }

  /** Also returns if changes were lost, this waiter has expired, or a delayed claim of its own has been executed. */
  private async waitForRemoval(key: Buffer): Promise<void> {
    const blocks = (entry?: Entry) => entry !== undefined && (key !== this.key || parseRecord(entry).owner !== this.owner);
    const watch = await Watch.open(this.connection, { key, ...this.call });
    using _subscription = onAbort([this.queue.expired], () => watch.close());
    try {
      if (!blocks(await get(this.connection, key, this.call))) return;
      for await (const event of watch) {
        if (event.type !== 'outage' && !(event.type === 'put' && blocks(event))) return;
      }
    } finally {
      this.queue.refused = false;
      watch.close();
    }
  }

  /** Claims and confirms the key, or continues an earlier attempt whose outcome was unknown. */
  private async attempt(): Promise<Lease | undefined> {
    const { key, ttlMs } = this;
    const leaveQueue = () => this.queue.leave({ confirmed: true });
    const elapsedMs = stopwatch();
    do {
      const entry = await get(this.connection, key, this.call);
      const found = entry && parseRecord(entry);
      this.mayOwnKey = !found || found.owner === this.owner;
      if (!this.mayOwnKey) return undefined;
      try {
        const version = entry?.version ?? (await this.replace(0n, this.record(0n)));
        const token = found?.token || version;
        const lease = { key, ttlMs, token, record: this.record(token), ageMs: stopwatch(), leaveQueue };
        await this.replace(version, lease.record, this.queue.departure);
        if (remainingMs(lease) > ttlMs / 4) return lease; // Otherwise no renewal would arrive in time.
      } catch (error) {
        if (!(error instanceof ConditionFailedError)) throw error;
      }
    } while (elapsedMs() < this.connection.timeoutMs);
    throw new NotExecutedError(`the cluster responds too slowly for a lock with a TTL of ${ttlMs} ms`, 'UNAVAILABLE');
  }

  private record(token: bigint): Buffer {
    return Buffer.concat([Buffer.from(`${this.owner} ${token} `), this.value]);
  }

  private replace(version: bigint, value: Buffer, others: Mutation[] = []): Promise<bigint> {
    const { key, ttlMs } = this;
    return transact(this.connection, { conditions: [{ key, version }], mutations: [{ type: 'put', key, value, ttlMs }, ...others] }, this.call);
  }

  private async withdraw(): Promise<void> {
    const { key } = this;
    const entry = await get(this.connection, key, CLEANUP);
    if (entry && parseRecord(entry).owner === this.owner) {
      await transact(this.connection, { conditions: [{ key, value: entry.value }], mutations: [{ type: 'delete', key }] }, CLEANUP);
    }
  }
}

export async function* observe(connection: Connection, name: Bytes, options: CallOptions): AsyncGenerator<Leader | undefined, void> {
  check.object('options', options, CALL_OPTIONS);
  const key = lockKey(name);
  const closing = connection.closing.signal;
  const read = () => get(connection, key, { ...options, stop: closing });
  const watch = await Watch.open(connection, { key, ...options });
  try {
    let entry = await read();
    let leader = leaderOf(entry);
    yield leader;
    for await (const event of watch) {
      if (event.type === 'outage') {
        entry = undefined;
      } else if (!('version' in event) || !entry) {
        entry = await read(); // An absent key has no version to compare events with.
      } else if (event.version > entry.version) {
        entry = event.type === 'put' ? event : undefined;
      }
      const previous = leader;
      leader = leaderOf(entry);
      if (leader?.token !== previous?.token) yield leader;
    }
  } catch (error) {
    if (!closing.aborted) throw error;
  } finally {
    watch.close();
  }
}
