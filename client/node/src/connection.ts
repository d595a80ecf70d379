// The servers of a client. All calls use one server until it fails, and then the next one.
import * as grpc from '@grpc/grpc-js';
import * as check from './check';
import { Credentials } from './credentials';
import { Server } from './server';
import { resolveSettings } from './settings';
import { Slots } from './slots';
import type { ClientOptions } from './types';

/** Retries must stop while the servers still remember the request ID. */
export const TIMEOUT_MS_MAX = 300_000;

export class Connection {
  readonly servers: Server[];
  readonly timeoutMs: number;
  readonly slots = new Slots();
  /** Separate, because a transaction's function may make other calls. */
  readonly transactionSlots = new Slots();
  readonly metadata = new grpc.Metadata();
  /** Aborted when the client starts to close. It stops streams, but lets unary calls finish. */
  readonly closing = new AbortController();
  readonly credentials: Credentials;
  private index = 0;

  constructor(addresses: unknown, options: ClientOptions) {
    check.object('options', options, ['timeoutMs', 'tls', 'token', 'tokenFile', 'cluster']);
    this.timeoutMs = check.optional(check.integer, 'timeoutMs', options.timeoutMs, 1, TIMEOUT_MS_MAX) ?? 10_000;
    const settings = resolveSettings(addresses, options);
    const { addresses: list, cluster, tls, token } = settings;
    this.credentials = new Credentials(settings);
    if (cluster) this.metadata.set('shardkv-cluster-bin', Buffer.from(cluster));
    if (token) this.metadata.set('authorization', `Bearer ${token}`);
    this.servers = list.map((address) => new Server(address, tls));
  }

  /** Later attempts use the files' present contents. */
  reloadCredentials(): void {
    if (!this.credentials.reload()) return;
    const { tls, token } = this.credentials;
    if (token) this.metadata.set('authorization', `Bearer ${token}`);
    this.servers.forEach((server) => server.useTls(tls));
  }

  close(): void {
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
