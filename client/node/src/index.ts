/// <reference types="node" preserve="true" />
export type { BatchResult } from './batch';
export { Client } from './client';
export {
  type Code, ConditionFailedError, ConflictError, LockLostError, NotExecutedError, ShardkvError, type Status, UnknownOutcomeError,
  VersionMismatchError,
} from './errors';
export type { Lock } from './lock';
export type { Tx } from './tx';
export type * from './types';
export type { Watch } from './watch';
