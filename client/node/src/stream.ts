// Server streams that reopen after a failure.
import type * as grpc from '@grpc/grpc-js';
import { failureOf, isTransient, Outcome } from './outcome';
import type { Retry } from './retry';
import type { Server } from './server';
import type { Method } from './service';
import { onAbort } from './signals';

export interface StreamPlan<Request, Response> {
  method: Method<Request, Response>;
  /** Returns a request that resumes after the responses that have been consumed. */
  request: () => Request;
  /** Whether the stream may end here. Default: yes. */
  isComplete?: () => boolean;
  /** Silence after the first response is normal. Keepalive pings detect a dead server. */
  mayBeIdle?: boolean;
  /** The stream cannot be reopened after its first response. */
  pinned?: boolean;
  /** The request is a write without a request ID. It is retried only if it was not executed. */
  writes?: boolean;
}

/** Makes one attempt. Returns true if the stream is complete. Otherwise it has called retry.fail(). */
async function* attempt<Request, Response>(
  retry: Retry, server: Server, plan: StreamPlan<Request, Response>,
): AsyncGenerator<Response, boolean> {
  const { path, requestSerialize, responseDeserialize } = plan.method;
  const channel = server.channelForStream();
  const call = channel.stub.makeServerStreamRequest(path, requestSerialize, responseDeserialize, plan.request(), retry.connection.metadata);
  channel.streams++;
  call.on('error', () => undefined); // Canceling emits an error after the loop has stopped listening.
  using _subscription = onAbort(retry.signals, () => call.cancel());
  let started = false;
  let timedOut = false;
  const expire = () => {
    timedOut = true;
    call.cancel();
  };
  let timer = setTimeout(expire, plan.writes ? retry.leftMs : retry.attemptMs);
  try {
    for await (const response of call) {
      clearTimeout(timer); // The consumer's time does not count.
      started = true;
      yield response as Response;
      retry.restart();
      if (!plan.mayBeIdle) timer = setTimeout(expire, plan.pinned || plan.writes ? retry.timeoutMs : retry.attemptMs);
    }
    if (plan.isComplete?.() ?? true) return true;
    if (started && plan.mayBeIdle) retry.restart();
    retry.fail(server, { status: 'UNAVAILABLE', message: `${server.address} closed the stream`, notExecuted: false });
  } catch (error) {
    if (started && plan.mayBeIdle) retry.restart();
    retry.fail(server, timedOut
      ? { status: 'DEADLINE_EXCEEDED', message: `${server.address} did not respond in time`, notExecuted: false }
      : failureOf(error as grpc.ServiceError, server.address));
    if (started && plan.pinned && isTransient(retry.failure)) {
      const message = `the snapshot was lost; start again: ${retry.failure.message}`;
      retry.failure = { status: 'ABORTED', code: 'SNAPSHOT_LOST', message, notExecuted: true };
    }
  } finally {
    clearTimeout(timer);
    channel.streams--;
    call.cancel();
  }
  return false;
}

/** Throws after a permanent failure, or when no server has responded for the whole timeout. */
export async function* stream<Request, Response>(retry: Retry, plan: StreamPlan<Request, Response>): AsyncGenerator<Response, void> {
  const outcome = new Outcome(plan.writes ? 'write' : 'read');
  retry.restart();
  for (let server = await retry.next(); server && !retry.aborted(); server = await retry.next()) {
    if (yield* attempt(retry, server, plan)) return;
    outcome.record(retry.failure);
    if (plan.writes && !retry.failure.notExecuted) break;
  }
  throw outcome.error(retry.failure);
}

/** Stops a read between two items of one response. */
export function throwIfAborted(retry: Retry): void {
  if (retry.aborted()) throw new Outcome('read').error(retry.failure);
}
