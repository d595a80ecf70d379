import type { status } from '@grpc/grpc-js';

/** The name of a gRPC status, such as 'UNAVAILABLE'. */
export type Status = keyof typeof status;

/** The base of all errors, except the TypeError or RangeError for an invalid argument. */
export class ShardkvError extends Error {
  override name = 'ShardkvError';

  constructor(message: string, readonly status: Status, options?: { cause?: unknown }) {
    super(message, options);
  }
}

/** No attempt of this call changed anything, and none ever will. */
export class NotExecutedError extends ShardkvError {
  override name = 'NotExecutedError';
}

/** An attempt of this write may have taken effect, or may still. */
export class UnknownOutcomeError extends ShardkvError {
  override name = 'UnknownOutcomeError';
  /** To learn the result, repeat the call with this ID within 10 minutes of its start. deleteRange needs no ID. */
  requestId?: string;
}

/** compareAndSet found another version. 0n means that the key does not exist. */
export class VersionMismatchError extends NotExecutedError {
  override name = 'VersionMismatchError';

  constructor(message: string, readonly currentVersion: bigint) {
    super(message, 'ABORTED');
  }
}

/** A transaction's condition at `index` was false. */
export class ConditionFailedError extends NotExecutedError {
  override name = 'ConditionFailedError';

  constructor(message: string, readonly index: number) {
    super(message, 'ABORTED');
  }
}

/** Another client may hold the lock now. */
export class LockLostError extends ShardkvError {
  override name = 'LockLostError';
}
