// Time measurement, and waiting that AbortSignals can interrupt.

export type Signals = readonly (AbortSignal | undefined)[];

// One listener serves all calls that share a signal. Node.js searches listeners linearly. AbortSignal.any is no substitute:
// while its result has a listener, it stays in memory for as long as its sources.
const callbacks = new WeakMap<AbortSignal, Set<() => void>>();

function listenTo(signal: AbortSignal): Set<() => void> {
  const set = new Set<() => void>();
  signal.addEventListener('abort', () => set.forEach((callback) => callback()), { once: true });
  return set;
}

export const firstAborted = (signals: Signals): AbortSignal | undefined => signals.find((signal) => signal?.aborted);

/** Calls back when a signal aborts, or at once if one has. Disposing of the result unsubscribes. */
export function onAbort(signals: Signals, callback: () => void): Disposable {
  const sets = signals.filter((signal) => signal !== undefined).map((signal) => callbacks.getOrInsertComputed(signal, listenTo));
  sets.forEach((set) => set.add(callback));
  if (firstAborted(signals)) callback();
  return { [Symbol.dispose]: () => sets.forEach((set) => set.delete(callback)) };
}

/** Resolves after `ms`, or earlier when a signal aborts or `event` settles. Returns true in the last case. */
export async function wait(ms: number, signals: Signals, event?: Promise<unknown>): Promise<boolean> {
  const { promise, resolve } = Promise.withResolvers<boolean>();
  const timer = setTimeout(resolve, Math.max(ms, 0), false);
  using _subscription = onAbort(signals, () => resolve(false));
  event?.then(() => resolve(true), () => resolve(true));
  const settled = await promise;
  clearTimeout(timer);
  return settled;
}

/** Measures with two clocks: the monotonic one misses a system suspend, and the wall clock can be set back. */
export function stopwatch(): () => number {
  const [monotonic, wall] = [performance.now(), Date.now()];
  return () => Math.max(performance.now() - monotonic, Date.now() - wall);
}
