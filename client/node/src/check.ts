// Validates arguments. Protobuf would silently coerce, truncate or drop whatever does not fit a field.
import { types } from 'node:util';

export const KEY_BYTES_MAX = 4096;
export const VALUE_BYTES_MAX = 8 << 20;
export const TTL_MS_MAX = 100 * 365 * 86_400_000;

export function wrongType(name: string, expected: string, value: unknown): TypeError {
  const actual = value === null ? 'null' : Array.isArray(value) ? 'array' : typeof value;
  return new TypeError(`${name} must be ${expected}; received ${actual}`);
}

/** Returns a copy, so that a retry sends the same bytes even if the caller reuses its buffer. */
export function bytes(name: string, value: unknown, min = 0, max = VALUE_BYTES_MAX): Buffer {
  if (typeof value !== 'string' && !types.isUint8Array(value)) {
    throw wrongType(name, 'a string, Buffer or Uint8Array', value);
  }
  if (typeof value === 'string' && !value.isWellFormed()) {
    throw new TypeError(`${name} contains an unpaired surrogate, which UTF-8 cannot encode; pass a Buffer`);
  }
  const size = Buffer.byteLength(value);
  if (size < min || size > max) {
    throw new RangeError(`${name} must have ${min} to ${max} bytes; it has ${size}`);
  }
  return Buffer.from(value);
}

export const key = (name: string, value: unknown): Buffer => bytes(name, value, 1, KEY_BYTES_MAX);

export function string(name: string, value: unknown, bytesMax: number): string {
  if (typeof value !== 'string') throw wrongType(name, 'a string', value);
  bytes(name, value, 1, bytesMax);
  return value;
}

export function boolean(name: string, value: unknown): boolean {
  if (typeof value !== 'boolean') throw wrongType(name, 'a boolean', value);
  return value;
}

export function integer(name: string, value: unknown, min: number, max = Number.MAX_SAFE_INTEGER): number {
  if (typeof value !== 'number') throw wrongType(name, 'a number', value);
  if (!Number.isInteger(value) || value < min || value > max) {
    throw new RangeError(`${name} must be an integer from ${min} to ${max}; received ${value}`);
  }
  return value;
}

/** Returns decimal digits, which protobuf encodes exactly. */
export function int64(name: string, value: unknown, sign: 'signed' | 'unsigned'): string {
  if (typeof value !== 'bigint' && typeof value !== 'number') throw wrongType(name, 'a bigint or a number', value);
  if (typeof value === 'number' && !Number.isSafeInteger(value)) {
    throw new RangeError(`${name} must be a safe integer or a bigint; received ${value}`);
  }
  const exact = BigInt(value);
  if (exact !== (sign === 'signed' ? BigInt.asIntN(64, exact) : BigInt.asUintN(64, exact))) {
    throw new RangeError(`${name} is outside the range of ${sign} 64-bit integers; received ${exact}`);
  }
  return exact.toString();
}

export function array<T>(name: string, value: readonly T[]): T[] {
  if (!Array.isArray(value)) throw wrongType(name, 'an array', value);
  return Array.from<T>(value); // Holes become undefined, so they are validated too.
}

export const keys = (value: readonly unknown[]): Buffer[] => array('keys', value).map((item, index) => key(`keys[${index}]`, item));

export function callback(name: string, value: unknown): void {
  if (typeof value !== 'function') throw wrongType(name, 'a function', value);
}

export const isObject = (value: unknown): boolean => Object.prototype.toString.call(value) === '[object Object]';

/** Rejects unknown properties: a misspelled `ttlMs` or `prefix` must not be ignored. */
export function object(name: string, value: unknown, allowed?: readonly string[]): void {
  if (!isObject(value)) throw wrongType(name, 'a plain object', value);
  if (!allowed) return;
  const unknown = Object.keys(value as object).find((property) => !allowed.includes(property));
  if (unknown !== undefined) {
    throw new TypeError(`unknown property '${unknown}' in ${name}; expected ${allowed.join(', ')}`);
  }
}

export function signal(name: string, value: unknown): AbortSignal {
  if (!(value instanceof AbortSignal)) throw wrongType(name, 'an AbortSignal', value);
  return value;
}

/** Applies a validator unless the value is undefined. */
export function optional<T, Rest extends unknown[]>(
  validate: (name: string, value: unknown, ...rest: Rest) => T, name: string, value: unknown, ...rest: Rest
): T | undefined {
  return value === undefined ? undefined : validate(name, value, ...rest);
}
