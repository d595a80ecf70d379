// The unary calls that both the client and its locks make.
import * as check from './check';
import type { Connection } from './connection';
import { NotExecutedError } from './errors';
import { entry, transactionRequest } from './messages';
import { unary, type UnaryOptions } from './retry';
import { service } from './service';
import type { Entry, GetOptions, Transaction, WriteOptions } from './types';

export function ignoreNotFound(error: unknown): undefined {
  if (error instanceof NotExecutedError && error.status === 'NOT_FOUND') return undefined;
  throw error;
}

export async function get(connection: Connection, key: Buffer, options: GetOptions & UnaryOptions, omitValue?: true): Promise<Entry | undefined> {
  const maxStalenessMs = check.optional(check.integer, 'maxStalenessMs', options.maxStalenessMs, 0);
  const response = await unary(connection, service.Get, { key, maxStalenessMs, omitValue }, options).catch(ignoreNotFound);
  return response && entry(key, response);
}

export async function transact(connection: Connection, transaction: Transaction, options: WriteOptions & UnaryOptions): Promise<bigint> {
  const response = await unary(connection, service.Transaction, transactionRequest(transaction, options.requestId), options);
  return BigInt(response.version);
}
