// The queue of a lock's waiters. It only orders their claims. docs/reference/lock-protocol.md specifies the protocol.
import { randomBytes, randomUUID } from 'node:crypto';
import * as check from './check';
import type { Connection } from './connection';
import { ConditionFailedError, ShardkvError } from './errors';
import { get, ignoreNotFound, transact } from './keys';
import { CLOCK_CHECK_MS, RENEWAL_FRACTION, RENEWAL_RETRY_MS } from './lock';
import { isTransient } from './outcome';
import { unary, type UnaryOptions } from './retry';
import { service } from './service';
import { onAbort, stopwatch, wait } from './signals';
import type { Mutation } from './types';

const ID_BYTES = 32;
const QUEUE_TTL_MS = 3_600_000;
const QUEUE_TOUCH_MS = 600_000;
const WAITER_TTL_MS_MAX = 30_000;
const PRUNE_ATTEMPTS = 3;
export const CLEANUP = { timeoutMs: 1000 };

export const randomId = (): string => randomBytes(ID_BYTES / 2).toString('hex');

interface Content {
  ids: string;
  version: bigint;
}

const EMPTY: Content = { ids: '', version: 0n };

/** One acquisition's use of the queue. */
export class LockQueue {
  private readonly key: Buffer;
  private readonly ttlMs: number;
  private usable: boolean;
  private id = randomId();
  private exists = false;
  private listed = false;
  private hasJoined = false;
  private staying?: AbortController;
  private expiry = new AbortController();
  /** The servers have refused to add this waiter. Reset it to try again. */
  refused = false;

  constructor(private readonly connection: Connection, lockKey: Buffer, ttlMs: number, private readonly signal: AbortSignal) {
    this.key = Buffer.concat([lockKey, Buffer.from('{'), lockKey, Buffer.from('}.lock')]);
    this.ttlMs = Math.min(ttlMs, WAITER_TTL_MS_MAX);
    this.usable = this.waiterKey(this.id).length <= check.KEY_BYTES_MAX;
  }

  /** Aborts when this waiter has lost its position. */
  get expired(): AbortSignal {
    return this.expiry.signal;
  }

  get shouldJoin(): boolean {
    return this.usable && !this.listed && !this.refused;
  }

  /** Deletes the waiter key, which wakes the successor. */
  get departure(): Mutation[] {
    return this.hasJoined ? [{ type: 'delete', key: this.waiterKey(this.id) }] : [];
  }

  /** Returns the predecessor's waiter key. If `joins` is set, it first joins a queue that is not empty. */
  async predecessor(joins: boolean): Promise<Buffer | undefined> {
    const call = { signal: this.signal };
    for (;;) {
      if (this.expired.aborted) [this.id, this.expiry] = [randomId(), new AbortController()];
      const content = await this.read(call);
      const at = content.ids.indexOf(this.id);
      this.exists = content.version !== 0n;
      this.listed = at >= 0;
      if (this.listed && !this.staying) void this.stay(() => Infinity); // The join's outcome was unknown.
      if (!joins || !content.ids || !this.shouldJoin) return this.lastLiveWaiter(content, this.listed ? at : content.ids.length, call);
      await this.join();
    }
  }

  async join(): Promise<void> {
    if (this.expired.aborted) return; // predecessor() chooses a new ID.
    const { key, id, exists, ttlMs } = this;
    this.signal.throwIfAborted();
    this.stopStaying();
    this.hasJoined = true;
    // An abandoned join could be executed after leave(), so an abort gives it time to finish.
    const abandon = new AbortController();
    using _subscription = onAbort([this.signal], () => setTimeout(() => abandon.abort(), CLEANUP.timeoutMs).unref());
    const ageMs = stopwatch();
    try {
      await transact(this.connection, {
        conditions: [{ key, exists }],
        mutations: [
          exists ? { type: 'append', key, value: id } : { type: 'put', key, value: id, ttlMs: QUEUE_TTL_MS },
          { type: 'put', key: this.waiterKey(id), value: '', ttlMs },
        ],
      }, { signal: abandon.signal });
      void this.stay(ageMs);
    } catch (error) {
      if (error instanceof ConditionFailedError) return;
      if (!(error instanceof ShardkvError) || isTransient(error)) throw error;
      this.refused = true;
    }
  }

  stopStaying(): void {
    this.staying?.abort();
    this.staying = undefined;
  }

  /** Never fails, because the next waiter or the TTL removes what is left. */
  async leave({ confirmed }: { confirmed: boolean }): Promise<void> {
    if (!this.hasJoined) return;
    const cleanUp = async () => {
      if (!confirmed) await transact(this.connection, { mutations: this.departure }, { ...CLEANUP, urgent: true });
      const content = await this.read(CLEANUP);
      // The last waiter has no successor that would prune its ID.
      if (content.ids.endsWith(this.id)) await this.lastLiveWaiter(content, content.ids.length, CLEANUP);
    };
    await cleanUp().catch(() => undefined);
  }

  private waiterKey(id: string): Buffer {
    return Buffer.concat([this.key, Buffer.from(`${id}.lock`)]);
  }

  private async read(call: UnaryOptions): Promise<Content> {
    if (!this.usable) return EMPTY;
    const entry = await get(this.connection, this.key, call).catch((error: unknown) => {
      // After a denial, reading the lock's key gives the error that names it.
      if (error instanceof ShardkvError && error.status === 'PERMISSION_DENIED') return undefined;
      throw error;
    });
    if (!entry) return EMPTY;
    const ids = entry.value.toString('latin1');
    this.usable = ids.length % ID_BYTES === 0 && !/[^0-9a-f]/.test(ids);
    return this.usable ? { ids, version: entry.version } : EMPTY;
  }

  /** Searches before the offset `end`, and prunes the IDs that it skips. */
  private async lastLiveWaiter(content: Content, end: number, call: UnaryOptions): Promise<Buffer | undefined> {
    const keyBefore = (at: number) => this.waiterKey(content.ids.slice(at - ID_BYTES, at));
    let start = end;
    while (start > 0 && !(await get(this.connection, keyBefore(start), call))) start -= ID_BYTES;
    if (start < end) await this.prune(content, content.ids.slice(start, end), call).catch(() => undefined);
    return start > 0 ? keyBefore(start) : undefined;
  }

  private async prune(content: Content, dead: string, call: UnaryOptions): Promise<void> {
    const { key } = this;
    for (let attempt = 0; attempt < PRUNE_ATTEMPTS; attempt++) {
      const { ids, version } = attempt === 0 ? content : await this.read(call);
      const value = ids.replace(dead, '');
      if (value === ids) return;
      try {
        const mutation: Mutation = value ? { type: 'put', key, value, ttlMs: QUEUE_TTL_MS } : { type: 'delete', key };
        await transact(this.connection, { conditions: [{ key, version }], mutations: [mutation] }, call);
        return;
      } catch (error) {
        if (!(error instanceof ConditionFailedError)) throw error;
      }
    }
  }

  /** Renews the waiter key, whose age is `ageMs`, and the queue. */
  private async stay(ageMs: () => number): Promise<void> {
    this.staying = new AbortController();
    const { signal } = this.staying;
    const call = { urgent: true, signal, timeoutMs: Math.min(Math.ceil(this.ttlMs / 2), this.connection.timeoutMs) };
    const touch = (key: Buffer, ttlMs: number) =>
      unary(this.connection, service.Touch, { key, ttlMs, requestId: randomUUID() }, call).catch(ignoreNotFound);
    let queueAgeMs = stopwatch();
    while (!signal.aborted) {
      const dueMs = this.ttlMs * RENEWAL_FRACTION - ageMs();
      const sinceNowMs = stopwatch();
      try {
        if (queueAgeMs() >= QUEUE_TOUCH_MS) {
          queueAgeMs = sinceNowMs;
          await touch(this.key, QUEUE_TTL_MS);
        } else if (dueMs > 0) {
          await wait(Math.min(dueMs, CLOCK_CHECK_MS), [signal]);
        } else if (await touch(this.waiterKey(this.id), this.ttlMs)) {
          ageMs = sinceNowMs;
        } else if (this.staying?.signal === signal) {
          this.stopStaying();
          this.expiry.abort();
        }
      } catch {
        await wait(RENEWAL_RETRY_MS, [signal]);
      }
    }
  }
}
