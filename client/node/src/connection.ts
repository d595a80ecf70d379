// The servers of a client. All calls use one server until it fails, and then the next one.
import * as grpc from '@grpc/grpc-js';
import * as check from './check';
import { Fallback, warnOfPlaintext } from './fallback';
import { Server } from './server';
import { expectedCluster, resolveSettings } from './settings';
import { Slots } from './slots';
import type { ClientOptions } from './types';

/** Retries must stop while the servers still remember the request ID. */
export const TIMEOUT_MS_MAX = 300_000;
const FALLBACK_STEP_MS_MAX = 1000;

export class Connection {
  servers: Server[];
  /** Set until the client has chosen between TLS and plaintext. It sends no request before that. */
  fallback?: Fallback;
  readonly timeoutMs: number;
  readonly slots = new Slots();
  /** Separate, because a transaction's function may make other calls. */
  readonly transactionSlots = new Slots();
  readonly metadata = new grpc.Metadata();
  /** Aborted when the client starts to close. It stops streams, but lets unary calls finish. */
  readonly closing = new AbortController();
  private readonly warnsOfFallback: boolean;
  private choosing?: Promise<void>;
  private index = 0;

  constructor(addresses: unknown, options: ClientOptions) {
    check.object('options', options, ['timeoutMs', 'tls', 'token', 'tokenFile', 'cluster']);
    this.timeoutMs = check.optional(check.integer, 'timeoutMs', options.timeoutMs, 1, TIMEOUT_MS_MAX) ?? 10_000;
    const settings = resolveSettings(addresses, options);
    const cluster = expectedCluster(addresses, options);
    if (cluster) this.metadata.set('shardkv-cluster-bin', Buffer.from(cluster));
    const configured = () => {
      const { tls, token } = settings.credentials?.() ?? {};
      if (token) this.metadata.set('authorization', `Bearer ${token}`);
      return settings.addresses.map((address) => new Server(address, tls));
    };
    this.warnsOfFallback = settings.fallback === 'warn';
    this.servers = settings.fallback ? settings.addresses.map((address) => new Server(address)) : configured();
    if (!settings.fallback) return;
    let secure;
    try {
      secure = configured();
    } catch (error) {
      secure = error as Error;
    }
    this.fallback = new Fallback(secure, this.servers, Math.min(this.timeoutMs / 4, FALLBACK_STEP_MS_MAX));
  }

  /** Tries once to choose between TLS and plaintext. Concurrent calls share the attempt. */
  async chooseTransport(): Promise<void> {
    await (this.choosing ??= this.fallback?.choose().then((chosen) => {
      this.choosing = undefined;
      if (!chosen) return;
      if (chosen === this.servers) {
        this.metadata.remove('authorization');
        if (this.warnsOfFallback) warnOfPlaintext(this.servers.map((server) => server.address));
      }
      this.servers = chosen;
      this.fallback = undefined;
    }));
  }

  close(): void {
    this.fallback?.close();
    this.servers.forEach((server) => server.close());
  }

  get current(): Server {
    return this.servers[this.index] as Server;
  }

  /** Concurrent calls that fail on the same server advance by only one. */
  failOver(failed: Server): void {
    if (failed === this.current) this.index = (this.index + 1) % this.servers.length;
  }
}
