// Chooses between TLS and plaintext for an application that may be older than its TLS settings. See "Plaintext fallback" in
// docs/reference/connection-settings.md.
import type { Server } from './server';
import { wait } from './signals';

let hasWarned = false;

export function warnOfPlaintext(addresses: string[]): void {
  if (hasWarned) return;
  hasWarned = true;
  process.emitWarning(`connecting to ${addresses.join()} without TLS, although SHARDKV_TLS_* or the profile configures TLS; `
    + 'set SHARDKV_TLS_CLIENT_MODE to required to use TLS, or to optional to allow plaintext', 'ShardkvWarning');
}

export class Fallback {
  private readonly closed = new AbortController();

  /**
   * @param secure The same addresses as `plain`, or the reason why the TLS settings are unusable.
   * @param stepMs How long a silent server delays the choice.
   */
  constructor(private readonly secure: Server[] | Error, private readonly plain: Server[], private readonly stepMs: number) {}

  private get secureServers(): Server[] {
    return Array.isArray(this.secure) ? this.secure : [];
  }

  get problem(): string {
    if (!Array.isArray(this.secure)) return `no server answers in plaintext, and ${this.secure.message}`;
    return this.secure.map((server) => `cannot connect to ${server.address} with TLS: ${server.problem}`).join('; ');
  }

  /** Returns the list in which a server has answered, and closes the other. Returns undefined if none has answered. */
  async choose(): Promise<Server[] | undefined> {
    const secure = this.secureServers;
    let refusers: Server[] = [];
    await this.probe(secure);
    if (!secure.some((server) => server.connected)) {
      refusers = this.plain.filter((_, index) => !secure[index]?.isProbing); // A slow handshake is no reason to downgrade.
      await this.probe(refusers);
    }
    const usesTls = secure.some((server) => server.connected);
    if (!usesTls && !refusers.some((server) => server.connected)) return undefined;
    (usesTls ? this.plain : secure).forEach((server) => server.close());
    return usesTls ? secure : this.plain;
  }

  close(): void {
    this.closed.abort();
    this.secureServers.forEach((server) => server.close());
  }

  /** Waits until one server has answered, or all have failed. */
  private probe(servers: Server[]): Promise<unknown> {
    return wait(this.stepMs, [this.closed.signal], Promise.any(servers.map(async (server) => {
      await server.probe();
      if (!server.connected) throw new Error(server.problem);
    })));
  }
}
