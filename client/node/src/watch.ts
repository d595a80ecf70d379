// Watches, which resume from their token on any server.
import * as check from './check';
import type { Connection } from './connection';
import type { WatchRequest } from './generated/shardkv/api/v1/WatchRequest';
import type { WatchResponse__Output } from './generated/shardkv/api/v1/WatchResponse';
import { entry } from './messages';
import { isTransient } from './outcome';
import { CALL_OPTIONS, Retry } from './retry';
import { service } from './service';
import { stream, throwIfAborted } from './stream';
import type { WatchEvent, WatchOptions } from './types';

/** Iterate it once. The iteration ends when the watch or its client is closed. Leaving the loop closes the watch. */
export class Watch implements AsyncIterableIterator<WatchEvent> {
  private readonly closed = new AbortController();
  private readonly keys: WatchRequest;
  private readonly retry: Retry;
  private readonly events = this.run();
  private token: Buffer;
  private established = false;
  private inOutage = false;

  private constructor(connection: Connection, options: WatchOptions) {
    check.object('options', options, ['key', 'prefix', 'tag', 'resumeToken', ...CALL_OPTIONS]);
    this.keys = {
      key: check.optional(check.key, 'key', options.key),
      prefix: check.optional(check.bytes, 'prefix', options.prefix, 0, check.KEY_BYTES_MAX),
      tag: check.optional(check.key, 'tag', options.tag),
    };
    if (Object.values(this.keys).filter(Boolean).length > 1) throw new TypeError('set only one of key, prefix and tag');
    this.token = check.optional(check.bytes, 'resumeToken', options.resumeToken, 1) ?? Buffer.alloc(0);
    this.retry = new Retry(connection, options, connection.closing.signal, this.closed.signal);
  }

  /** @internal */
  static async open(connection: Connection, options: WatchOptions): Promise<Watch> {
    const watch = new Watch(connection, options);
    await watch.next();
    return watch;
  }

  /**
   * Resumes this watch in another client without missing a change. Changes arrive in groups, and the token advances with
   * the last one of a group. So a token from the middle of a group repeats the group's earlier changes.
   */
  get resumeToken(): Buffer {
    return Buffer.from(this.token);
  }

  close(): void {
    this.closed.abort();
    void this.events.return(undefined);
  }

  next(): Promise<IteratorResult<WatchEvent, undefined>> {
    return this.events.next();
  }

  return(): Promise<IteratorResult<WatchEvent, undefined>> {
    this.close();
    return this.next();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  /** The first event is a 'recovered' for the first connection, which open() consumes. */
  private async* run(): AsyncGenerator<WatchEvent, undefined> {
    const request = () => ({ ...this.keys, resumeToken: this.token });
    for (;;) {
      try {
        for await (const response of stream(this.retry, { method: service.Watch, request, mayBeIdle: true, isComplete: () => false })) {
          yield* this.deliver(this.eventsOf(response), response.resumeToken);
        }
      } catch (error) {
        if (!this.established) throw error;
        if (this.closed.signal.aborted || this.retry.connection.closing.signal.aborted) return undefined;
        if (this.retry.aborted() || !isTransient(this.retry.failure)) throw error;
        yield* this.outage(this.retry.failure.message);
      }
    }
  }

  private* deliver(events: WatchEvent[], token: Buffer): Generator<WatchEvent, void> {
    const last = events.pop();
    for (const event of events) {
      throwIfAborted(this.retry);
      yield event;
    }
    throwIfAborted(this.retry);
    if (token.length > 0) this.token = token;
    if (last) yield last;
  }

  private outage(message: string): WatchEvent[] {
    if (this.inOutage) return [];
    this.inOutage = true;
    return [{ type: 'outage', message }];
  }

  private eventsOf(response: WatchResponse__Output): WatchEvent[] {
    switch (response.type) {
      case 'ESTABLISHED':
      case 'RECOVERED':
        if (this.established && !this.inOutage) return [];
        this.established = true;
        this.inOutage = false;
        return [{ type: 'recovered' }];
      case 'OUTAGE':
        return this.outage(response.message);
      case 'LOST':
        return [{ type: 'lost' }];
      default:
        return response.events.map((event) => ({
          type: event.type === 'DELETE' ? 'delete' : event.type === 'EXPIRE' ? 'expired' : 'put',
          ...entry(event.key, event),
          time: new Date(Number(event.timeMs)),
        }));
    }
  }
}
