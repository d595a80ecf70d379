import type { status } from '@grpc/grpc-js';

/** The name of a gRPC status, such as 'UNAVAILABLE'. */
export type Status = keyof typeof status;

/** `enum skv_code` in shardkv.h. */
export const CODES = {
  INVALID: 1, TOO_LARGE: 2, NOT_FOUND: 3, BUSY: 5, TIMEOUT: 6, CANCELED: 7, UNAVAILABLE: 8, SHUTDOWN: 9, NO_SPACE: 11,
  UNSUPPORTED: 14, DENIED: 15, SLOW_DOWN: 16, SNAPSHOT_LOST: 17, WRONG_CLUSTER: 24, SESSION_EXPIRED: 30, VERSION_MISMATCH: 40,
  NOT_INTEGER: 41, OVERFLOW: 42, CONFLICT: 43,
} as const;
export type Code = keyof typeof CODES;

/** The base of all errors, except the TypeError or RangeError for an invalid argument. */
export class ShardkvError extends Error {
  override name = 'ShardkvError';
  /** The exact cause, if it is known. Several causes share a status. */
  readonly code?: Code;

  constructor(message: string, readonly status: Status, options?: { cause?: unknown; code?: Code }) {
    super(message, options);
    this.code = options?.code;
  }
}

/** No attempt of this call changed anything, and none ever will. */
export class NotExecutedError extends ShardkvError {
  override name = 'NotExecutedError';
}

/** An attempt of this write may have taken effect, or may still. */
export class UnknownOutcomeError extends ShardkvError {
  override name = 'UnknownOutcomeError';
  /** To learn the result, repeat the call with this ID within 5 minutes of its start. Calls without that option have none. */
  requestId?: string;
}

/** compareAndSet found another version. 0n means that the key does not exist. */
export class VersionMismatchError extends NotExecutedError {
  override name = 'VersionMismatchError';

  constructor(message: string, readonly currentVersion: bigint) {
    super(message, 'ABORTED', { code: 'VERSION_MISMATCH' });
  }
}

/** A transaction's condition at `index` was false. In Client.transact, the index counts the calls of Tx.require. */
export class ConditionFailedError extends NotExecutedError {
  override name = 'ConditionFailedError';

  constructor(message: string, readonly index: number) {
    super(message, 'ABORTED', { code: 'VERSION_MISMATCH' });
  }
}

/** Client.transact had conflicts until its timeout. Inside the function, it means that the attempt will be retried. */
export class ConflictError extends NotExecutedError {
  override name = 'ConflictError';

  constructor(message: string) {
    super(message, 'ABORTED', { code: 'CONFLICT' });
  }
}

/** Another client may hold the lock now. */
export class LockLostError extends ShardkvError {
  override name = 'LockLostError';
}
