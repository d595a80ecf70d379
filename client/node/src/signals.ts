// Time measurement, and waiting that AbortSignals can interrupt.

export type Signals = readonly (AbortSignal | undefined)[];

// One listener serves all calls that share a signal. Node.js warns about more than ten, and searches them linearly.
const callbacks = new WeakMap<AbortSignal, Set<() => void>>();

function callbacksOf(signal: AbortSignal): Set<() => void> {
  const known = callbacks.get(signal);
  if (known) return known;
  const created = new Set<() => void>();
  callbacks.set(signal, created);
  signal.addEventListener('abort', () => created.forEach((callback) => callback()), { once: true });
  return created;
}

export const firstAborted = (signals: Signals): AbortSignal | undefined => signals.find((signal) => signal?.aborted);

/** Calls back when a signal aborts, or at once if one has. Returns a function that unsubscribes. */
export function onAbort(signals: Signals, callback: () => void): () => void {
  const sets = signals.filter((signal) => signal !== undefined).map(callbacksOf);
  sets.forEach((set) => set.add(callback));
  if (firstAborted(signals)) callback();
  return () => sets.forEach((set) => set.delete(callback));
}

/** Resolves after `ms`, or earlier when a signal aborts or `event` settles. Returns true in the last case. */
export async function wait(ms: number, signals: Signals, event?: Promise<unknown>): Promise<boolean> {
  let timer: NodeJS.Timeout | undefined;
  let unsubscribe: (() => void) | undefined;
  const settled = await new Promise<boolean>((resolve) => {
    timer = setTimeout(resolve, Math.max(ms, 0), false);
    unsubscribe = onAbort(signals, () => resolve(false));
    event?.then(() => resolve(true), () => resolve(true));
  });
  clearTimeout(timer);
  unsubscribe?.();
  return settled;
}

/** Measures with two clocks: the monotonic one misses a system suspend, and the wall clock can be set back. */
export function stopwatch(): () => number {
  const [monotonic, wall] = [performance.now(), Date.now()];
  return () => Math.max(performance.now() - monotonic, Date.now() - wall);
}
