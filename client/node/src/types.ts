/** A string is stored as UTF-8. */
export type Bytes = string | Uint8Array;
/** A number must be a safe integer. Results are always bigints. */
export type Int64 = bigint | number;

/** Certificates and keys are PEM contents, not file names. */
export interface TlsOptions {
  /** Default: the CAs that Node.js trusts. */
  ca?: Bytes;
  cert?: Bytes;
  key?: Bytes;
  /** The name to expect in the server's certificate. Default: the host of the address. */
  serverName?: string;
}

export interface ClientOptions {
  /** The default for CallOptions.timeoutMs: 10,000. */
  timeoutMs?: number;
  /** Default: the files from SHARDKV_TLS_CA, _CERT and _KEY, or from the profile. */
  tls?: TlsOptions;
  /** Identifies the user instead of the certificate. Needs TLS. The default is SHARDKV_TOKEN. */
  token?: string;
  /** The path of a file that contains the token. */
  tokenFile?: string;
  /** Servers of a cluster with another name refuse all calls. The default is SHARDKV_CLUSTER. */
  cluster?: string;
}

export interface CallOptions {
  /** Covers all retries of a call, or the wait for one response of a stream. At most 5 minutes. */
  timeoutMs?: number;
  signal?: AbortSignal;
}

export interface GetOptions extends CallOptions {
  /** Lets any replica answer. It may miss the writes of this many milliseconds, and does not report the TTL. */
  maxStalenessMs?: number;
}

export interface WriteOptions extends CallOptions {
  /** Repeats an earlier write at most once; see UnknownOutcomeError.requestId. Default: a random ID. */
  requestId?: string;
}

/** With neither option, put and compareAndSet remove the key's TTL, and increment keeps it. */
export interface TtlOptions {
  ttlMs?: number;
  /** Keeps the key's TTL if it has one. `ttlMs` then applies only to a key without a TTL. */
  keepTtl?: boolean;
}

export interface Entry {
  key: Buffer;
  value: Buffer;
  version: bigint;
  /** The time until the key expires. Absent if it has no TTL. */
  ttlMs?: number;
}

/** Version 0 means that the key does not exist. */
export type Condition = { key: Bytes; version: Int64 } | { key: Bytes; value: Bytes } | { key: Bytes; exists: boolean };

export type Mutation =
  | ({ type: 'put'; key: Bytes; value: Bytes } & TtlOptions)
  | { type: 'append'; key: Bytes; value: Bytes }
  | { type: 'delete'; key: Bytes }
  | ({ type: 'increment'; key: Bytes; delta?: Int64 } & TtlOptions);

export interface Transaction {
  conditions?: readonly Condition[];
  mutations?: readonly Mutation[];
}

export type Write =
  | Mutation
  | ({ type: 'compareAndSet'; key: Bytes; value: Bytes; expectedVersion: Int64 } & TtlOptions)
  | { type: 'touch'; key: Bytes; ttlMs: number }
  | { type: 'persist'; key: Bytes };

export type Operation = { type: 'get'; key: Bytes; maxStalenessMs?: number } | (Write & { requestId?: string });

/** A key must satisfy every bound. `start` is inclusive, and `end` is exclusive. */
export interface Range {
  prefix?: Bytes;
  start?: Bytes;
  end?: Bytes;
}

export interface TxScanOptions extends Range {
  /** Only keys that contain this {tag}, given without the braces. */
  tag?: Bytes;
  limit?: number;
  keysOnly?: boolean;
  reverse?: boolean;
}

export interface ScanOptions extends TxScanOptions, CallOptions {
  /** Scan.cursor of an earlier scan with the same bounds, tag and direction. */
  cursor?: Uint8Array;
  /** Reads one snapshot. The scan fails if its server fails, because no other server has that snapshot. */
  consistent?: boolean;
}

export interface Scan extends AsyncGenerator<Entry, void> {
  /** The position after the last entry that was yielded. It contains that key, and works in any process and language. */
  readonly cursor: Buffer;
  /** Whether a shard may have changed while the entries so far were read from it. */
  readonly changed: boolean;
}

export type CountOptions = Range & CallOptions & Pick<ScanOptions, 'tag' | 'consistent'>;

export interface DeleteRangeOptions extends Range, CallOptions {
  /** Confirms that a call without bounds is meant to delete every key. */
  all?: boolean;
  /** Only counts the keys. */
  dryRun?: boolean;
  /**
   * Lets a server delete the range, in constant time per shard of an ordered prefix. The result is then a lower bound.
   * An attempt whose outcome is unknown is not retried, and may still be running. `batchKeys` overrides it.
   */
  skipCount?: boolean;
  /** The keys in one request, up to 4,096. Default: 1,024. */
  batchKeys?: number;
  /** Receives the number of keys deleted so far. */
  onProgress?: (deleted: number) => void;
}

/** Set at most one of `key`, `prefix` and `tag`. With none, the watch covers all keys. */
export interface WatchOptions extends CallOptions {
  key?: Bytes;
  prefix?: Bytes;
  tag?: Bytes;
  /** Watch.resumeToken of an earlier watch of the same keys. */
  resumeToken?: Uint8Array;
}

export type WatchEvent =
  /** `value` is empty except after a put. `time` is by the leader's clock. */
  | (Entry & { type: 'put' | 'delete' | 'expired'; time: Date })
  /** Changes are missing here. Read the keys again. */
  | { type: 'lost' }
  /** Changes may be delayed until 'recovered'. The watch keeps trying. */
  | { type: 'outage'; message: string }
  | { type: 'recovered' };

export interface LockOptions {
  /** How long the lock outlives a crashed holder. At least 500. Default: 10,000. */
  ttlMs?: number;
  /** What Client.leader returns, such as an address. Up to 64 KiB. */
  value?: Bytes;
  /** Stops the acquisition. It has no effect on a lock that has been acquired. */
  signal?: AbortSignal;
}

export interface Leader {
  value: Buffer;
  /** The leader's fencing token. */
  token: bigint;
}
