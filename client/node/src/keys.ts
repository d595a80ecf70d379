// The unary calls that both the client and its locks make.
import type { Connection } from './connection';
import { NotExecutedError } from './errors';
import { entry, transactionRequest } from './messages';
import { unary } from './retry';
import { service } from './service';
import type { CallOptions, Entry, Transaction, WriteOptions } from './types';

export function ignoreNotFound(error: unknown): undefined {
  if (error instanceof NotExecutedError && error.status === 'NOT_FOUND') return undefined;
  throw error;
}

export async function get(connection: Connection, key: Buffer, options: CallOptions, stop?: AbortSignal): Promise<Entry | undefined> {
  const response = await unary(connection, service.Get, { key }, options, stop).catch(ignoreNotFound);
  return response && entry(key, response);
}

export async function transact(connection: Connection, transaction: Transaction, options: WriteOptions): Promise<bigint> {
  const response = await unary(connection, service.Transaction, transactionRequest(transaction, options.requestId), options);
  return BigInt(response.version);
}
