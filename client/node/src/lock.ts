// A held lock: renewal, loss and release. docs/reference/lock-protocol.md specifies the protocol.
import type { Connection } from './connection';
import { ConditionFailedError, LockLostError, ShardkvError } from './errors';
import { transact } from './keys';
import { stopwatch, wait } from './signals';
import type { Condition } from './types';

/** The holder gives up after this fraction of the TTL, which leaves a margin for clock drift. */
const LEASE_FRACTION = 0.9;
export const RENEWAL_FRACTION = 0.25;
export const RENEWAL_RETRY_MS = 50;
/** Timers stop while the system is suspended, so long waits check the clock at this interval. */
export const CLOCK_CHECK_MS = 1000;

/** @internal */
export interface Lease {
  key: Buffer;
  record: Buffer;
  token: bigint;
  ttlMs: number;
  /** The time since the last successful write of the record was sent. */
  ageMs: () => number;
  /** Follows the release, and never fails. */
  leaveQueue: () => Promise<void>;
}

/** @internal */
export const remainingMs = (lease: Lease): number => Math.max(lease.ttlMs * LEASE_FRACTION - lease.ageMs(), 0);

/** One acquisition of a lock. It renews itself, and keeps the process running, until it is released or lost. */
export class Lock {
  private readonly ended = new AbortController();
  /** Aborts when the lock is released or lost. After a loss, its reason is a LockLostError. */
  readonly signal: AbortSignal = this.ended.signal;
  private readonly connection: Connection;
  private readonly lease: Lease;
  private readonly onRelease: (release: Promise<void>) => void;
  private renewalError: unknown;
  private releasing?: Promise<void>;

  /** @internal */
  constructor(connection: Connection, lease: Lease, onRelease: (release: Promise<void>) => void) {
    this.connection = connection;
    this.lease = lease;
    this.onRelease = onRelease;
    void this.renew();
    void this.expire();
  }

  /** The fencing token, which is higher than that of every earlier holder. */
  get token(): bigint {
    return this.lease.token;
  }

  /** A condition for transactions that is true only while this acquisition owns the lock. */
  get guard(): Condition {
    return { key: Buffer.from(this.lease.key), value: Buffer.from(this.lease.record) };
  }

  /** Reads the clock, so it is correct even directly after the event loop was blocked. A lost lock stays lost. */
  get held(): boolean {
    if (!this.signal.aborted && remainingMs(this.lease) === 0) this.lose('it was not renewed in time', this.renewalError);
    return !this.signal.aborted;
  }

  /** How long the lock is certain to stay held without another renewal. 0 after its release or loss. */
  get remainingMs(): number {
    return this.held ? Math.floor(remainingMs(this.lease)) : 0;
  }

  /** Throws LockLostError if the lock had been lost. After any other error, the lock expires by its TTL. */
  release(): Promise<void> {
    if (!this.releasing) {
      this.releasing = this.remove(this.held);
      this.onRelease(this.releasing);
      this.ended.abort(new ShardkvError('the lock was released', 'CANCELLED'));
    }
    return this.releasing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  private async remove(wasHeld: boolean): Promise<void> {
    // A lost lock may still own the key. Deleting it saves the next holder the wait.
    if (wasHeld || !this.connection.closing.signal.aborted) {
      try {
        await transact(this.connection, { conditions: [this.guard], mutations: [{ type: 'delete', key: this.lease.key }] },
          { timeoutMs: Math.min(this.lease.ttlMs, this.connection.timeoutMs) });
        await this.lease.leaveQueue();
      } catch (error) {
        if (wasHeld) throw error instanceof ConditionFailedError ? this.lose('its key expired or was changed', error) : error;
      }
    }
    if (!wasHeld) this.signal.throwIfAborted();
  }

  private lose(reason: string, cause: unknown): LockLostError {
    const error = new LockLostError(`lost the lock '${this.lease.key.toString()}': ${reason}`, 'ABORTED', { cause });
    this.ended.abort(error);
    return error;
  }

  private async expire(): Promise<void> {
    while (this.held) await wait(Math.min(remainingMs(this.lease), CLOCK_CHECK_MS), [this.signal]);
  }

  private async renew(): Promise<void> {
    const { key, record, ttlMs } = this.lease;
    while (this.held) {
      const dueMs = ttlMs * RENEWAL_FRACTION - this.lease.ageMs();
      if (dueMs > 0) {
        await wait(Math.min(dueMs, CLOCK_CHECK_MS), [this.signal]);
        continue;
      }
      const ageMs = stopwatch();
      try {
        await transact(this.connection, { conditions: [this.guard], mutations: [{ type: 'put', key, value: record, ttlMs }] },
          { urgent: true, signal: this.signal, timeoutMs: Math.min(Math.ceil(ttlMs / 2), this.connection.timeoutMs) });
        if (this.held) this.lease.ageMs = ageMs;
        this.renewalError = undefined;
      } catch (error) {
        if (error instanceof ConditionFailedError) this.lose('its key expired or was changed', error);
        this.renewalError = error;
        await wait(RENEWAL_RETRY_MS, [this.signal]);
      }
    }
  }
}
