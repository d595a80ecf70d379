// Encodes a scan's cursor as client/scan/scan_range.c does. A server sends one only for the last row of each response, but
// an application may stop after any row.
import { KEY_BYTES_MAX } from './check';

const FORMAT = 1;
const EMPTY: Buffer = Buffer.alloc(0);
const CRC32C_POLYNOMIAL = 0x82f63b78;

function crc32c(data: Buffer): number {
  let crc = ~0;
  for (const byte of data) {
    crc ^= byte;
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (CRC32C_POLYNOMIAL & -(crc & 1));
  }
  return ~crc >>> 0;
}

/** The highest possible key below `key`, or empty. */
function keyBefore(key: Buffer): Buffer {
  const head = key.subarray(0, -1);
  const last = key.at(-1);
  return last ? Buffer.concat([head, Buffer.of(last - 1), Buffer.alloc(KEY_BYTES_MAX - key.length, 0xff)]) : head;
}

/** The lowest key above all keys with the prefix, or empty. */
function keyAfter(prefix: Buffer): Buffer {
  const index = prefix.findLastIndex((byte) => byte !== 0xff);
  return index < 0 ? EMPTY : Buffer.concat([prefix.subarray(0, index), Buffer.of(prefix.readUInt8(index) + 1)]);
}

/** Prepends the length as a varint. Two bytes suffice for a key. */
function sized(key: Buffer): Buffer {
  return Buffer.concat([key.length < 0x80 ? Buffer.of(key.length) : Buffer.of(key.length | 0x80, key.length >> 7), key]);
}

/** Without `lastKey`, returns the cursor of the scan's beginning. */
export function cursorAfter(scan: { prefix?: Buffer; start?: Buffer; end?: Buffer; tag?: Buffer; reverse?: boolean }, lastKey = EMPTY): Buffer {
  const { prefix = EMPTY, start = EMPTY, end, tag = EMPTY, reverse } = scan;
  const lower = keyBefore(prefix.compare(start) > 0 ? prefix : start);
  let upper = keyAfter(prefix);
  if (end && (upper.length === 0 || end.compare(upper) < 0)) upper = end;
  const checksum = Buffer.alloc(4);
  checksum.writeUInt32LE(crc32c(Buffer.concat([Buffer.of(reverse ? 1 : 0), ...[lower, upper, tag, lastKey].map(sized)])));
  return Buffer.concat([Buffer.of(FORMAT), checksum, lastKey]);
}
