// One call of KeyValue.Interact. The caller sends a request only after the previous one was answered.
import type * as grpc from '@grpc/grpc-js';
import type { Entry__Output } from './generated/shardkv/api/v1/Entry';
import type { InteractRequest } from './generated/shardkv/api/v1/InteractRequest';
import type { InteractResponse__Output as Response } from './generated/shardkv/api/v1/InteractResponse';
import { type Failure, failureOf } from './outcome';
import type { Retry } from './retry';
import { identity, type Server } from './server';
import { serialize, service } from './service';
import { onAbort, wait } from './signals';

/** How long after a transaction's timeout the outcome of its commit is still awaited. */
export const RESOLVE_MS = 6000;
const SILENCE_MS_MAX = 1000;

interface Call {
  stream: grpc.ClientDuplexStream<Buffer, Response>;
  responses: AsyncIterator<Response, undefined>;
  release: () => void;
}

/** @internal */
export class Interaction {
  private call?: Call;
  private committed = false;
  private hangs = false;

  constructor(readonly retry: Retry, private readonly server: Server) {}

  /** Returns all responses to the request as one. After a failure, it calls retry.fail() and returns undefined. */
  async send(request: InteractRequest, ...expected: Response['state'][]): Promise<Response | undefined> {
    const { retry, server: { address } } = this;
    if (retry.aborted()) return this.fail(retry.failure);
    const timeoutMs = this.call ? undefined : Math.ceil(retry.leftMs);
    if (timeoutMs === 0) return this.fail({ status: 'DEADLINE_EXCEEDED', message: 'the transaction timed out', notExecuted: true });
    const message = serialize(service.Interact, { ...request, timeoutMs });
    this.call ??= this.open(request.resolve ? 0 : RESOLVE_MS);
    this.call.stream.write(message);
    const pages: Entry__Output[][] = [];
    let response;
    try {
      do {
        response = await this.receive(this.call);
        if (!response) return this.fail({ status: 'UNAVAILABLE', message: `${address} closed the stream`, notExecuted: false });
        pages.push(response.entries);
      } while (response.more);
    } catch (error) {
      if (retry.aborted()) return this.fail({ ...retry.failure, notExecuted: false });
      return this.fail(this.hangs
        ? { status: 'UNAVAILABLE', message: `${address} stopped responding`, notExecuted: false }
        : failureOf(error as grpc.ServiceError, address));
    }
    if (!expected.includes(response.state)) {
      return this.fail({ status: 'INTERNAL', message: `${address} sent the unexpected state ${response.state}`, notExecuted: false });
    }
    this.committed = response.state === 'COMMITTED';
    return { ...response, entries: pages.flat() };
  }

  /** Aborts the transaction unless its commit was sent. */
  [Symbol.dispose](): void {
    if (!this.call) return;
    const { stream, release } = this.call;
    // After a commit, the server ends the call. Proxies would count a cancellation as an error.
    if (this.committed) stream.end();
    else stream.cancel();
    this.receive(this.call).then(release, release);
  }

  private open(graceMs: number): Call {
    const { path, responseDeserialize } = service.Interact;
    const channel = this.server.channelForStream();
    const stream = channel.stub.makeBidiStreamRequest(path, identity, responseDeserialize, this.retry.connection.metadata,
      { deadline: Date.now() + this.retry.leftMs + graceMs });
    channel.streams++;
    stream.on('error', () => undefined); // The iterator reports it.
    const subscription = onAbort(this.retry.signals, () => stream.cancel());
    const release = () => {
      subscription[Symbol.dispose]();
      channel.streams--;
    };
    return { stream, responses: stream[Symbol.asyncIterator](), release };
  }

  /** A response may have to wait for other transactions, so only a health check shows whether the server hangs. */
  private async receive({ stream, responses }: Call): Promise<Response | undefined> {
    const next = responses.next();
    const limitMs = this.retry.attemptLimitMs;
    while (limitMs < this.retry.timeoutMs && !this.hangs && !(await wait(Math.min(limitMs, SILENCE_MS_MAX), [], next))) {
      this.hangs = !(await wait(limitMs, [], Promise.race([next, this.server.probe()])));
      if (this.hangs) stream.cancel();
    }
    return (await next).value;
  }

  private fail(failure: Failure): undefined {
    this.retry.fail(this.server, failure);
    return undefined;
  }
}
