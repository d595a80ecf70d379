// One run of a transaction's function: its buffered writes, its queue of reads, and its first failure.
import { ConflictError } from './errors';
import type { Condition } from './generated/shardkv/api/v1/Condition';
import type { Entry__Output } from './generated/shardkv/api/v1/Entry';
import type { InteractRequest } from './generated/shardkv/api/v1/InteractRequest';
import type { Mutation } from './generated/shardkv/api/v1/Mutation';
import type { Interaction } from './interaction';
import { chunks } from './messages';
import { Outcome } from './outcome';

interface Step {
  bytes: number;
  condition?: Condition;
  mutation?: Mutation;
}

/** @internal */
export class Attempt {
  /** Every later read throws this error, and the attempt cannot commit. 'call': the interaction has failed. */
  failure?: { kind: 'conflict' | 'call' | 'usage'; error: unknown };
  private steps: Step[] = [];
  private sentCount = 0;
  /** For each condition, its index among the steps that were sent. */
  private readonly conditionSteps: number[] = [];
  private queue: Promise<unknown> = Promise.resolve();
  private pendingReads = 0;
  private ended = false;

  constructor(readonly interaction: Interaction) {}

  add(step: Step): void {
    this.checkActive();
    this.steps.push(step);
  }

  /** The read sees exactly the writes that were added before this call. */
  read(action: InteractRequest): Promise<Entry__Output[]> {
    this.checkActive();
    const steps = this.steps.splice(0);
    this.pendingReads++;
    const entries = this.queue.then(async () => this.send({ ...await this.flush(steps), ...action })).finally(() => this.pendingReads--);
    this.queue = entries.catch((error: unknown) => (this.failure ??= { kind: 'usage', error }));
    return entries;
  }

  /** Call it when the function has returned or thrown. */
  async end(): Promise<void> {
    this.ended = true;
    if (this.pendingReads === 0) return;
    await this.queue;
    // The writes that would follow those reads are missing, as after forEach(async ...).
    this.failure ??= { kind: 'usage', error: new TypeError("the transaction's function returned before its reads finished; await them all") };
  }

  /** Returns the request that finishes the attempt, or undefined if the interaction has failed. */
  async finishRequest(): Promise<InteractRequest | undefined> {
    try {
      return { ...await this.flush(this.steps.splice(0)), finish: true };
    } catch (error) {
      if (!this.failure || this.failure.kind === 'usage') throw error;
      return this.failure.kind === 'conflict' ? { finish: true } : undefined;
    }
  }

  conditionIndex(step: number): number {
    return this.conditionSteps.indexOf(step);
  }

  private checkActive(): void {
    if (this.ended) throw new TypeError("the transaction's attempt has ended; use tx only inside its function, and await all its reads");
  }

  /** Sends the steps, except the last chunk, which it returns. */
  private async flush(steps: Step[]): Promise<InteractRequest | undefined> {
    if (this.failure) throw this.failure.error;
    let request: InteractRequest | undefined;
    for (const chunk of chunks(steps, (step) => step.bytes)) {
      if (request) await this.send(request);
      const conditions = chunk.flatMap((step) => step.condition ?? []);
      request = { conditions, mutations: chunk.flatMap((step) => step.mutation ?? []) };
      conditions.forEach((_, index) => this.conditionSteps.push(this.sentCount + index));
      this.sentCount += chunk.length;
    }
    return request;
  }

  private async send(request: InteractRequest): Promise<Entry__Output[]> {
    const response = await this.interaction.send(request, 'ACTIVE', 'CONFLICT');
    if (response?.state === 'ACTIVE') return response.entries;
    this.failure = response
      ? { kind: 'conflict', error: new ConflictError('another client changed what the transaction has read') }
      : { kind: 'call', error: new Outcome('read').error(this.interaction.retry.failure) };
    throw this.failure.error;
  }
}
