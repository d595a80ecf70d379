// Converts between the public types and the protobuf messages.
import { randomUUID } from 'node:crypto';
import * as check from './check';
import type { Condition, Entry, Operation, Range, Transaction } from './types';

const REQUEST_ID_BYTES_MAX = 64;
const MUTATIONS = ['put', 'append', 'delete', 'increment'];
/** The arguments of each operation, besides its key. */
const ARGUMENTS: Record<Operation['type'], readonly string[]> = {
  get: [],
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

function condition(given: Condition, index: number) {
  const name = `conditions[${index}]`;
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
    conditions: check.array('conditions', conditions).map(condition),
    mutations: check.array('mutations', mutations).map((mutation, index) => {
      const request = listedRequest(`mutations[${index}]`, mutation, MUTATIONS);
      return { [mutation.type]: request };
    }),
    requestId: requestId(givenId),
  };
}

export function bounds({ prefix, start, end }: Range) {
  return {
    prefix: check.optional(check.bytes, 'prefix', prefix, 0, check.KEY_BYTES_MAX),
    start: check.optional(check.bytes, 'start', start, 0, check.KEY_BYTES_MAX),
    end: check.optional(check.key, 'end', end), // The server would read an empty end as no bound.
  };
}

export function entry(key: Buffer, { value, version, ttlMs }: { value: Buffer; version: string; ttlMs: string }): Entry {
  return { key, value, version: BigInt(version), ...(ttlMs !== '0' && { ttlMs: Number(ttlMs) }) };
}
