// Converts between the public types and the protobuf messages.
import { randomUUID } from 'node:crypto';
import * as check from './check';
import type { Condition, Entry, Operation, Transaction, TxScanOptions } from './types';

export const RANGE_OPTIONS = ['prefix', 'start', 'end'] as const;
export const SCAN_OPTIONS = [...RANGE_OPTIONS, 'tag', 'limit', 'keysOnly', 'reverse'];

const CHUNK_ITEMS_MAX = 1024;
const CHUNK_BYTES_MAX = 1 << 20;
const REQUEST_ID_BYTES_MAX = 64;
const MUTATIONS = ['put', 'append', 'delete', 'increment'];
/** The arguments of each operation, besides its key. */
const ARGUMENTS: Record<Operation['type'], readonly string[]> = {
  get: ['maxStalenessMs'],
  put: ['value', 'ttlMs', 'keepTtl'],
  append: ['value'],
  delete: [],
  compareAndSet: ['value', 'expectedVersion', 'ttlMs', 'keepTtl'],
  increment: ['delta', 'ttlMs', 'keepTtl'],
  touch: ['ttlMs'],
  persist: [],
};

/** The fields of all single-key requests. */
export interface KeyRequest {
  key: Buffer;
  value?: Buffer;
  ttlMs?: number;
  keepTtl?: boolean;
  expectedVersion?: string;
  delta?: string;
  maxStalenessMs?: number;
  requestId?: string;
}

export function requestId(given: unknown): string {
  return check.optional(check.string, 'requestId', given, REQUEST_ID_BYTES_MAX) ?? randomUUID();
}

/** `path` precedes the arguments' names in errors. */
export function keyRequest(operation: Operation, path = ''): KeyRequest {
  const { type } = operation;
  const given: Partial<Record<keyof KeyRequest, unknown>> = operation;
  const request: KeyRequest = {
    key: check.key(`${path}key`, given.key),
    keepTtl: check.optional(check.boolean, `${path}keepTtl`, given.keepTtl),
    delta: check.optional(check.int64, `${path}delta`, given.delta, 'signed'),
    maxStalenessMs: check.optional(check.integer, `${path}maxStalenessMs`, given.maxStalenessMs, 0),
  };
  if (ARGUMENTS[type].includes('value')) request.value = check.bytes(`${path}value`, given.value);
  if (type === 'touch' || given.ttlMs !== undefined) request.ttlMs = check.integer(`${path}ttlMs`, given.ttlMs, 1, check.TTL_MS_MAX);
  if (type === 'compareAndSet') request.expectedVersion = check.int64(`${path}expectedVersion`, given.expectedVersion, 'unsigned');
  return request;
}

function listedRequest(name: string, operation: Operation, types: string[], ...extra: string[]): KeyRequest {
  check.object(name, operation);
  if (!types.includes(operation.type)) throw new TypeError(`${name}.type must be one of ${types.join(', ')}`);
  check.object(name, operation, ['type', 'key', ...ARGUMENTS[operation.type], ...extra]);
  return keyRequest(operation, `${name}.`);
}

export function batchRequest(operation: Operation, index: number): KeyRequest {
  const request = listedRequest(`operations[${index}]`, operation, Object.keys(ARGUMENTS), 'requestId');
  return operation.type === 'get' ? request : { ...request, requestId: requestId(operation.requestId) };
}

export function conditionRequest(name: string, given: Condition) {
  check.object(name, given, ['key', 'version', 'value', 'exists']);
  const key = check.key(`${name}.key`, given.key);
  if (Object.keys(given).length !== 2) throw new TypeError(`${name} needs exactly one of version, value and exists`);
  if ('version' in given) return { key, version: check.int64(`${name}.version`, given.version, 'unsigned') };
  if ('value' in given) return { key, value: check.bytes(`${name}.value`, given.value) };
  return { key, exists: check.boolean(`${name}.exists`, given.exists) };
}

export function transactionRequest(transaction: Transaction, givenId?: string) {
  check.object('transaction', transaction, ['conditions', 'mutations']);
  const { conditions = [], mutations = [] } = transaction;
  return {
    conditions: check.array('conditions', conditions).map((condition, index) => conditionRequest(`conditions[${index}]`, condition)),
    mutations: check.array('mutations', mutations).map((mutation, index) => {
      const request = listedRequest(`mutations[${index}]`, mutation, MUTATIONS);
      return { [mutation.type]: request };
    }),
    requestId: requestId(givenId),
  };
}

export function scanRequest(options: TxScanOptions) {
  return {
    prefix: check.optional(check.bytes, 'prefix', options.prefix, 0, check.KEY_BYTES_MAX),
    start: check.optional(check.bytes, 'start', options.start, 0, check.KEY_BYTES_MAX),
    end: check.optional(check.key, 'end', options.end), // The server would read an empty end as no bound.
    tag: check.optional(check.key, 'tag', options.tag),
    limit: check.optional(check.integer, 'limit', options.limit, 1),
    keysOnly: check.optional(check.boolean, 'keysOnly', options.keysOnly),
    reverse: check.optional(check.boolean, 'reverse', options.reverse),
  };
}

export const payloadBytes = ({ key, value }: { key: Buffer; value?: Buffer }): number => key.length + (value?.length ?? 0);

/** Splits items into lists that each fit into a message. A large item is alone in its list. */
export function* chunks<T>(items: Iterable<T>, bytesOf: (item: T) => number): Generator<T[], void> {
  const chunk: T[] = [];
  let bytes = 0;
  for (const item of items) {
    if (chunk.length === CHUNK_ITEMS_MAX || (chunk.length > 0 && bytes + bytesOf(item) > CHUNK_BYTES_MAX)) {
      yield chunk.splice(0);
      bytes = 0;
    }
    chunk.push(item);
    bytes += bytesOf(item);
  }
  if (chunk.length > 0) yield chunk;
}

export function entry(key: Buffer, { value, version, ttlMs }: { value: Buffer; version: string; ttlMs: string }): Entry {
  return { key, value, version: BigInt(version), ...(ttlMs !== '0' && { ttlMs: Number(ttlMs) }) };
}
