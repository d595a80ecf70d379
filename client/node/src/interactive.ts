// Runs an interactive transaction. The server detects conflicts and schedules their retries (InteractRequest in the .proto
// file). This file starts again when a call breaks, and first learns the outcome of a commit that was in flight.
import { Attempt } from './attempt';
import { type Connection, TIMEOUT_MS_MAX } from './connection';
import { UnknownOutcomeError } from './errors';
import { Interaction, RESOLVE_MS } from './interaction';
import { isTransient, Outcome } from './outcome';
import { Retry } from './retry';
import { stopwatch } from './signals';
import { Tx } from './tx';
import type { CallOptions } from './types';

/** Later, the servers may have forgotten a commit. */
const TICKET_MS_MAX = 8 * 60_000;

type Body<T> = (tx: Tx) => T | PromiseLike<T>;
/** undefined: the call has failed, and nothing was written. */
type Ending = 'COMMITTED' | 'RETRY' | undefined;

/** Returns whether a commit was executed, or throws UnknownOutcomeError. */
async function resolve(failed: Retry, ticket: Buffer, ageMs: () => number): Promise<boolean> {
  const timeoutMs = Math.min(Math.ceil(failed.leftMs) + RESOLVE_MS, TIMEOUT_MS_MAX);
  const retry = new Retry(failed.connection, { timeoutMs }, ...failed.signals);
  retry.failure = failed.failure;
  for (let server = await retry.next(); server; server = await retry.next()) {
    using interaction = new Interaction(retry, server);
    const response = await interaction.send({ resolve: ticket }, 'COMMITTED', 'RETRY');
    if (response?.state === 'COMMITTED') return true;
    if (ageMs() >= TICKET_MS_MAX) break;
    if (response) return false;
  }
  const { message, status, cause } = retry.failure;
  throw new UnknownOutcomeError(`the transaction may have been committed: ${message}`, status, cause === undefined ? {} : { cause });
}

async function finish(attempt: Attempt): Promise<Ending> {
  const { interaction, interaction: { retry } } = attempt;
  const request = await attempt.finishRequest();
  const successes = attempt.failure ? [] : (['PREPARED', 'COMMITTED'] as const);
  const finished = request && await interaction.send(request, 'RETRY', ...successes);
  if (finished?.state !== 'PREPARED') return finished?.state as Ending;
  const ageMs = stopwatch();
  const response = await interaction.send({ commit: true }, 'COMMITTED', 'RETRY');
  if (response) return response.state as Ending;
  const { failure } = retry;
  if (failure.status === 'ABORTED' && failure.failedStep !== undefined) {
    failure.failedStep = String(attempt.conditionIndex(Number(failure.failedStep)));
  }
  return !failure.notExecuted && await resolve(retry, finished.ticket, ageMs) ? 'COMMITTED' : undefined;
}

/** Makes attempts within one call. Returns undefined if the call has failed, and nothing was written. */
async function interact<T>(interaction: Interaction, body: Body<T>): Promise<{ value: T } | undefined> {
  for (;;) { // The call ends at its deadline.
    const attempt = new Attempt(interaction);
    let result;
    try {
      result = { value: await body(new Tx(attempt)) };
      await attempt.end();
    } catch (error) {
      await attempt.end();
      const kind = attempt.failure?.kind;
      if (kind !== 'conflict' && !(kind === 'call' && isTransient(interaction.retry.failure))) throw error;
    }
    const ending = await finish(attempt);
    if (ending !== 'RETRY') return ending && result;
  }
}

export async function runTransaction<T>(connection: Connection, body: Body<T>, options: CallOptions): Promise<T> {
  const retry = new Retry(connection, options);
  const result = await retry.inSlot(async () => {
    for (let server = await retry.next(); server; server = await retry.next()) {
      using interaction = new Interaction(retry, server);
      const committed = await interact(interaction, body);
      if (committed) return committed;
    }
    return undefined;
  }, connection.transactionSlots);
  if (!result) throw new Outcome('read').error(retry.failure);
  return result.value;
}
