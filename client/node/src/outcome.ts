// Decides, from the failures of all attempts of a request, whether it may have been executed.
import * as grpc from '@grpc/grpc-js';
import {
  type Code, CODES, ConditionFailedError, ConflictError, NotExecutedError, type ShardkvError, type Status, UnknownOutcomeError,
  VersionMismatchError,
} from './errors';

const TRANSIENT: readonly Status[] = ['UNAVAILABLE', 'DEADLINE_EXCEEDED', 'UNKNOWN', 'INTERNAL', 'CANCELLED'];
/** Results of evaluating a write. They are stored under its request ID, so they also settle the earlier attempts. */
const VERDICTS: readonly Status[] = ['ABORTED', 'NOT_FOUND', 'FAILED_PRECONDITION', 'OUT_OF_RANGE'];

/** How one attempt failed. */
export interface Failure {
  status: Status;
  message: string;
  notExecuted: boolean;
  code?: Code;
  version?: string;
  failedStep?: string;
  cause?: unknown;
}

export const statusName = (code: number): Status => (grpc.status[code] ?? 'UNKNOWN') as Status;
export const codeName = (code: number): Code | undefined => (Object.keys(CODES) as Code[]).find((name) => CODES[name] === code);

/** An overload passes. Other causes of RESOURCE_EXHAUSTED, such as a full disk, last. */
export function isTransient({ status, code }: Pick<Failure, 'status' | 'code'>): boolean {
  return TRANSIENT.includes(status) || (status === 'RESOURCE_EXHAUSTED' && code === 'BUSY');
}

export function failureOf(error: grpc.ServiceError, address: string): Failure {
  const trailer = (name: string) => error.metadata.get(`shardkv-${name}`)[0]?.toString();
  const status = statusName(error.code);
  const outcome = trailer('outcome');
  if (status === 'UNIMPLEMENTED' && outcome === undefined) {
    return { status, message: `${address} does not serve the KeyValue API of shardkv 0.4.0 or later`, notExecuted: true };
  }
  return {
    status,
    message: `${error.details} (${status} from ${address})`,
    notExecuted: outcome === 'not-executed',
    code: codeName(Number(trailer('code'))),
    version: trailer('version'),
    failedStep: trailer('failed-step'),
  };
}

export function abortedBy(signal: AbortSignal): Failure {
  const cause: unknown = signal.reason;
  return { status: 'CANCELLED', message: cause instanceof Error ? cause.message : 'aborted', notExecuted: true, cause };
}

export class Outcome {
  private uncertain = false;

  constructor(private readonly kind: 'read' | 'write', private readonly requestId?: string) {}

  /** Notes that the request may have taken effect. */
  markUncertain(): void {
    this.uncertain = this.kind === 'write';
  }

  record(failure: Failure): void {
    if (!failure.notExecuted) {
      this.markUncertain();
    } else if (this.requestId !== undefined && VERDICTS.includes(failure.status)) {
      this.uncertain = false;
    }
  }

  /** The error for a request that ends with this failure. */
  error({ status, message, code, version, failedStep, cause }: Failure): ShardkvError {
    const options = cause === undefined ? { code } : { code, cause };
    if (this.uncertain) {
      const error = new UnknownOutcomeError(`the write may have been executed: ${message}`, status, options);
      error.requestId = this.requestId;
      return error;
    }
    if (code === 'CONFLICT') return new ConflictError(message);
    if (status === 'ABORTED' && failedStep !== undefined) return new ConditionFailedError(message, Number(failedStep));
    if (status === 'ABORTED' && version !== undefined) return new VersionMismatchError(message, BigInt(version));
    return new NotExecutedError(message, status, options);
  }
}
