// Limits the unary calls or the transactions in flight. The others wait here and not inside gRPC, where they would time out
// with an unknown outcome, be retried, and delay the renewal of locks.
import { type Signals, wait } from './signals';

/** With a channel's streams and the lock renewals, this stays below the servers' 512 calls on a connection. */
const CALLS_MAX = 256;

export class Slots {
  private free = CALLS_MAX;
  private readonly waiters = new Set<() => void>();

  /** Returns false after the timeout or an abort. Waiters are served in order. */
  async acquire(timeoutMs: number, signals: Signals): Promise<boolean> {
    if (this.free > 0) {
      this.free--;
      return true;
    }
    const { promise: woken, resolve: wake } = Promise.withResolvers<void>();
    this.waiters.add(wake);
    await wait(timeoutMs, signals, woken);
    return !this.waiters.delete(wake);
  }

  release(): void {
    const [wake] = this.waiters;
    if (wake) {
      this.waiters.delete(wake);
      wake();
    } else {
      this.free++;
    }
  }
}
