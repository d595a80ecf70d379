// Sends a request until it succeeds, fails permanently, times out or is aborted.
import type * as grpc from '@grpc/grpc-js';
import * as check from './check';
import { type Connection, TIMEOUT_MS_MAX } from './connection';
import { abortedBy, type Failure, failureOf, isTransient, Outcome } from './outcome';
import { identity, type Server } from './server';
import { type Method, serialize } from './service';
import { firstAborted, onAbort, type Signals, stopwatch, wait } from './signals';
import type { CallOptions } from './types';

/** A shorter retry would probably time out, and so turn "not executed" into "unknown". */
const RETRY_MS_MIN = 150;
const FIRST_ATTEMPT_MS_MAX = 3000;
const BACKOFF_MS_MAX = 500;

export const CALL_OPTIONS = ['timeoutMs', 'signal'];

/** The schedule of one call's attempts. */
export class Retry {
  readonly signals: Signals;
  readonly timeoutMs: number;
  /** The latest failure. Its status decides whether there is another attempt. */
  failure: Failure = { status: 'UNAVAILABLE', message: 'no server responded', notExecuted: true };
  /** How long a server may be silent before the call tries another one. */
  attemptLimitMs = 0;
  private failures = 0;
  private deadline = 0;
  private attemptStart = 0;
  /** Of the credentials that the current attempt uses. */
  private generation = 0;
  private readonly ageMs = stopwatch();

  constructor(readonly connection: Connection, options: CallOptions, ...signals: Signals) {
    this.timeoutMs = check.optional(check.integer, 'timeoutMs', options.timeoutMs, 1, TIMEOUT_MS_MAX) ?? connection.timeoutMs;
    this.signals = [check.optional(check.signal, 'signal', options.signal), ...signals];
    this.restart();
  }

  /** Starts the timeout again, after a stream has made progress. */
  restart(): void {
    this.failures = 0;
    this.attemptStart = performance.now();
    this.deadline = this.attemptStart + this.timeoutMs;
    // A server that hangs must leave time for the others.
    const shareMs = Math.min(Math.max(this.timeoutMs / 3, 2 * RETRY_MS_MIN), FIRST_ATTEMPT_MS_MAX);
    this.attemptLimitMs = this.connection.servers.length > 1 ? shareMs : Infinity;
  }

  get leftMs(): number {
    return Math.max(this.deadline - performance.now(), 0);
  }

  get attemptMs(): number {
    return Math.max(Math.min(this.attemptLimitMs, this.leftMs), 1);
  }

  /** If the call has been aborted, makes that its failure. */
  aborted(): boolean {
    const signal = firstAborted(this.signals);
    if (signal) this.failure = abortedBy(signal);
    return signal !== undefined;
  }

  /**
   * Returns the server for the next attempt, or undefined if the call has failed. Requests go to connected servers only,
   * so a server that is down does not make the outcome unknown.
   */
  async next(): Promise<Server | undefined> {
    while (!this.aborted()) {
      if (this.failures > 0 && !(await this.backOff())) break;
      const server = this.connection.current;
      this.attemptStart = performance.now();
      if (!server.connected) await wait(this.attemptMs, this.signals, server.probe());
      if (this.aborted()) break;
      this.generation = this.connection.credentials.generation;
      if (server.connected) return server;
      const message = `cannot connect to ${server.address}: ${server.problem}`;
      this.fail(server, { status: 'UNAVAILABLE', message, notExecuted: true });
    }
    return undefined;
  }

  /** As next(), for a request with request IDs. The timeout misses a system suspend, during which the servers may forget them. */
  async nextForWrite(): Promise<Server | undefined> {
    const server = await this.next();
    return this.failures > 0 && this.ageMs() > TIMEOUT_MS_MAX ? undefined : server;
  }

  fail(server: Server, reported: Failure): void {
    const isDenial = reported.status === 'UNAUTHENTICATED' || reported.status === 'PERMISSION_DENIED';
    if (isDenial || !server.connected) this.connection.reloadCredentials();
    // The next attempt uses the renewed certificate or token.
    const isOutdated = isDenial && this.generation !== this.connection.credentials.generation;
    const failure: Failure = isOutdated ? { ...reported, status: 'UNAVAILABLE' } : reported;
    this.failure = failure;
    this.failures++;
    if (isTransient(failure) && !firstAborted(this.signals)) this.connection.failOver(server);
    // The request may just be slow, like a large value on a slow link.
    if (performance.now() - this.attemptStart > this.attemptLimitMs / 2) this.attemptLimitMs *= 2;
  }

  /** Makes one attempt of a unary call. After a failure, it calls fail() and returns undefined. */
  async send<Response>(server: Server, method: Method<never, Response>, message: Buffer): Promise<Response | undefined> {
    const { promise, resolve } = Promise.withResolvers<[grpc.ServiceError | null, Response?]>();
    const call = server.stub.makeUnaryRequest(method.path, identity, method.responseDeserialize, message,
      this.connection.metadata, { deadline: Date.now() + this.attemptMs }, (...result) => resolve(result));
    using _subscription = onAbort(this.signals, () => call.cancel());
    const [error, response] = await promise;
    if (error) this.fail(server, failureOf(error, server.address));
    return response;
  }

  /** Runs the attempts when the client has a free slot. Returns undefined if the call fails before that. */
  async inSlot<T>(attempts: () => Promise<T>, slots = this.connection.slots): Promise<T | undefined> {
    if (await slots.acquire(this.spareMs, this.signals)) return attempts().finally(() => slots.release());
    if (!this.aborted()) {
      this.failure = { status: 'DEADLINE_EXCEEDED', message: "timed out waiting for this client's earlier calls", notExecuted: true };
    }
    return undefined;
  }

  /** How much longer an attempt may wait to start. */
  private get spareMs(): number {
    return this.deadline - performance.now() - Math.min(RETRY_MS_MIN, this.timeoutMs / 2);
  }

  private async backOff(): Promise<boolean> {
    if (!isTransient(this.failure)) return false;
    const rounds = this.failures / this.connection.servers.length;
    if (Number.isInteger(rounds)) {
      const delayMs = Math.min(10 * 2 ** rounds, BACKOFF_MS_MAX) * (1 - Math.random() / 2);
      await wait(Math.min(delayMs, this.spareMs), this.signals);
    }
    return !this.aborted() && this.spareMs > 0;
  }
}

export interface UnaryOptions extends CallOptions {
  /** Aborts the call, as `signal` does. */
  stop?: AbortSignal;
  /** The call does not wait for a slot. */
  urgent?: boolean;
}

/** A request with a request ID is a write. */
export async function unary<Request extends object, Response>(
  connection: Connection, method: Method<Request, Response>, request: Request, options: UnaryOptions,
): Promise<Response> {
  const { requestId } = request as { requestId?: string };
  const outcome = new Outcome(requestId === undefined ? 'read' : 'write', requestId);
  const message = serialize(method, request);
  const retry = new Retry(connection, options, options.stop);
  const next = () => (requestId === undefined ? retry.next() : retry.nextForWrite());
  const attempts = async () => {
    for (let server = await next(); server; server = await next()) {
      const response = await retry.send(server, method, message);
      if (response !== undefined) return response;
      outcome.record(retry.failure);
    }
    return undefined;
  };
  const response = await (options.urgent ? attempts() : retry.inSlot(attempts));
  if (response === undefined) throw outcome.error(retry.failure);
  return response;
}
