// Batches. Each operation has its own request ID and outcome, and only the unfinished ones are sent again.
import * as check from './check';
import type { Connection } from './connection';
import type { ShardkvError } from './errors';
import type { OperationResult__Output } from './generated/shardkv/api/v1/OperationResult';
import { batchRequest, entry, type KeyRequest } from './messages';
import { codeName, type Failure, isTransient, Outcome, statusName } from './outcome';
import { Retry } from './retry';
import { serialize, service } from './service';
import type { CallOptions, Entry, Operation } from './types';

/** A get has an `entry` if the key exists. An increment has a `counter` instead of a `version`. */
export type BatchResult = { ok: true; version?: bigint; entry?: Entry; counter?: bigint } | { ok: false; error: ShardkvError };

interface Item {
  type: Operation['type'];
  request: KeyRequest;
  outcome: Outcome;
  result?: BatchResult;
}

/** Sets item.result if the reply is final. Otherwise returns the failure. */
function settle(item: Item, reply: OperationResult__Output, hasValues: boolean): Failure | undefined {
  const { type, request, outcome } = item;
  const status = statusName(reply.status);
  if (status === 'OK' || (status === 'NOT_FOUND' && type === 'get')) {
    item.result = type === 'increment' ? { ok: true, counter: BigInt(reply.counter) } : { ok: true, version: BigInt(reply.version) };
    if (type === 'get' && status === 'OK') item.result.entry = entry(request.key, reply);
    return undefined;
  }
  const { message, version } = reply;
  const failure = { status, message, code: codeName(reply.code), version, notExecuted: reply.outcome === 'OUTCOME_NOT_EXECUTED' };
  outcome.record(failure);
  const didNotFit = type === 'get' && status === 'RESOURCE_EXHAUSTED' && hasValues;
  if (didNotFit || isTransient(failure)) return failure;
  item.result = { ok: false, error: outcome.error(failure) };
  return undefined;
}

async function sendAll(retry: Retry, items: Item[]): Promise<void> {
  for (let pending = items; pending.length > 0; pending = pending.filter((item) => !item.result)) {
    const message = serialize(service.Batch, { operations: pending.map((item) => ({ [item.type]: item.request })) });
    const server = await (pending.some((item) => item.request.requestId) ? retry.nextForWrite() : retry.next());
    if (!server) break;
    const replies = (await retry.send(server, service.Batch, message))?.results;
    if (replies?.length !== pending.length) {
      if (replies) retry.fail(server, { status: 'INTERNAL', message: 'the reply has the wrong number of results', notExecuted: false });
      if (!retry.failure.notExecuted) pending.forEach((item) => item.outcome.markUncertain());
      continue;
    }
    const hasValues = replies.some((reply) => reply.value.length > 0);
    const failures = replies.map((reply, index) => settle(pending[index] as Item, reply, hasValues));
    const transient = failures.find((failure) => failure && isTransient(failure));
    if (transient) retry.fail(server, transient);
  }
}

/** @internal */
export async function batch(connection: Connection, operations: readonly Operation[], options: CallOptions): Promise<BatchResult[]> {
  const items = check.array('operations', operations).map((operation, index): Item => {
    const request = batchRequest(operation, index);
    return { type: operation.type, request, outcome: new Outcome(operation.type === 'get' ? 'read' : 'write', request.requestId) };
  });
  const retry = new Retry(connection, options);
  await retry.inSlot(() => sendAll(retry, items));
  return items.map((item) => item.result ?? { ok: false, error: item.outcome.error(retry.failure) });
}
