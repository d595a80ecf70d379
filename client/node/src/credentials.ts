// The client's certificate and token. Those that come from files are read again after a failure.
import { statSync } from 'node:fs';
import { createSecureContext } from 'node:tls';
import type { Settings } from './settings';
import type { TlsOptions } from './types';

/** Returns undefined while the files are unusable, as in the middle of a renewal. A pipe can be read only once. */
function readAgain<T>(source: { paths: string[]; read: () => T } | undefined): T | undefined {
  try {
    return source?.paths.every((path) => statSync(path).isFile()) ? source.read() : undefined;
  } catch {
    return undefined;
  }
}

function isUsable({ ca, cert, key }: TlsOptions): boolean {
  try {
    createSecureContext({ ca: ca as string, cert: cert as string, key: key as string });
    return true;
  } catch {
    return false;
  }
}

export class Credentials {
  tls?: TlsOptions;
  token?: string;
  /** Grows whenever `tls` or `token` changes. */
  generation = 0;

  constructor(private readonly settings: Settings) {
    this.tls = settings.tls;
    this.token = settings.token;
  }

  /** Returns whether anything has changed. */
  reload(): boolean {
    const before = this.generation;
    const tls = readAgain(this.settings.tlsFiles);
    if (tls && (['ca', 'cert', 'key'] as const).some((name) => tls[name] !== this.tls?.[name]) && isUsable(tls)) {
      this.tls = tls;
      this.generation++;
    }
    const token = readAgain(this.settings.tokenFile);
    if (token !== undefined && token !== this.token) {
      this.token = token;
      this.generation++;
    }
    return this.generation !== before;
  }
}
