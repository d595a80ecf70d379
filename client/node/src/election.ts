// Acquires locks and observes their holders. docs/guide/locks.md specifies the protocol.
import { randomBytes } from 'node:crypto';
import * as check from './check';
import type { Connection } from './connection';
import { ConditionFailedError, NotExecutedError, ShardkvError } from './errors';
import { get, transact } from './keys';
import { type Lease, remainingMs, stopwatch } from './lock';
import { abortedBy, isTransient, Outcome } from './outcome';
import { CALL_OPTIONS } from './retry';
import { firstAborted, onAbort } from './signals';
import type { Bytes, CallOptions, Entry, Leader, LockOptions } from './types';
import { Watch } from './watch';

const SUFFIX = Buffer.from('.lock');
const VALUE_BYTES_MAX = 64 << 10;
const TTL_MS_MIN = 500;
const WITHDRAW_TIMEOUT_MS = 1000;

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
  private readonly owner = randomBytes(16).toString('hex');
  private readonly stop = new AbortController();
  private readonly call = { signal: this.stop.signal };
  private readonly key: Buffer;
  private readonly value: Buffer;
  private readonly ttlMs: number;
  private readonly signal?: AbortSignal;
  private mayOwnKey = false;

  constructor(private readonly connection: Connection, name: Bytes, options: LockOptions) {
    check.object('options', options, ['ttlMs', 'value', 'signal']);
    this.key = lockKey(name);
    this.value = check.optional(check.bytes, 'value', options.value, 0, VALUE_BYTES_MAX) ?? Buffer.alloc(0);
    this.ttlMs = check.optional(check.integer, 'ttlMs', options.ttlMs, TTL_MS_MIN, check.TTL_MS_MAX) ?? 10_000;
    this.signal = check.optional(check.signal, 'signal', options.signal);
  }

  /** Returns undefined if another client has the lock. */
  tryOnce(): Promise<Lease | undefined> {
    return this.run(() => this.attempt());
  }

  /** Fails if the cluster is unreachable at first. Once it is waiting, it outlasts outages. */
  wait(): Promise<Lease> {
    return this.run(async () => (await this.attempt()) ?? this.waitForTurn());
  }

  private async run<T>(acquire: () => Promise<T>): Promise<T> {
    const signals = [this.signal, this.connection.closing.signal];
    const unsubscribe = onAbort(signals, () => this.stop.abort(firstAborted(signals)?.reason));
    try {
      const result = await acquire();
      this.stop.signal.throwIfAborted();
      return result;
    } catch (error) {
      if (this.mayOwnKey) await this.withdraw().catch(() => undefined); // The TTL removes what this cannot.
      // The caller does not hold the lock, even if the outcome of a claim is unknown.
      if (this.stop.signal.aborted) throw new Outcome('read').error(abortedBy(this.stop.signal));
      if (!(error instanceof ShardkvError) || error instanceof NotExecutedError) throw error;
      throw new NotExecutedError(`the lock '${this.key.toString()}' was not acquired: ${error.status}`, error.status, { cause: error });
    } finally {
      unsubscribe();
    }
  }

  private async waitForTurn(): Promise<Lease> {
    const watch = await Watch.open(this.connection, { key: this.key, ...this.call });
    try {
      for (;;) {
        try {
          const lease = await this.attempt();
          if (lease) return lease;
        } catch (error) {
          if (this.stop.signal.aborted || !(error instanceof ShardkvError) || !isTransient(error)) throw error;
          continue;
        }
        let event;
        do {
          event = (await watch.next()).value;
        } while (event?.type === 'outage' || (event?.type === 'put' && parseRecord(event).owner !== this.owner));
      }
    } finally {
      watch.close();
    }
  }

  /** Claims and confirms the key, or continues an earlier attempt whose outcome was unknown. */
  private async attempt(): Promise<Lease | undefined> {
    const { key, ttlMs } = this;
    const elapsedMs = stopwatch();
    do {
      const entry = await get(this.connection, key, this.call);
      const found = entry && parseRecord(entry);
      this.mayOwnKey = !found || found.owner === this.owner;
      if (!this.mayOwnKey) return undefined;
      try {
        const version = entry?.version ?? (await this.replace(0n, this.record(0n)));
        const token = found?.token || version;
        const lease = { key, ttlMs, token, record: this.record(token), ageMs: stopwatch() };
        await this.replace(version, lease.record);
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

  private replace(version: bigint, value: Buffer): Promise<bigint> {
    const { key, ttlMs } = this;
    return transact(this.connection, { conditions: [{ key, version }], mutations: [{ type: 'put', key, value, ttlMs }] }, this.call);
  }

  private async withdraw(): Promise<void> {
    const { key } = this;
    const options = { timeoutMs: WITHDRAW_TIMEOUT_MS };
    const entry = await get(this.connection, key, options);
    if (entry && parseRecord(entry).owner === this.owner) {
      await transact(this.connection, { conditions: [{ key, value: entry.value }], mutations: [{ type: 'delete', key }] }, options);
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
