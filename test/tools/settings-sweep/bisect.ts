/** Finds the items of a batch that make it fail. */

export interface Culprit<T> {
  /** Usually one; several where they fail only together; none where it fails without any. */
  items: T[];
  failure: string;
}

/** Null if the items pass; otherwise what went wrong. */
export type Attempt<T> = (items: T[]) => Promise<string | null>;

/**
 * Narrows a batch that has failed with `failure` down to items that fail, and none of which can be spared. Those that
 * `isSuspect` picks from the failure are tried alone first. Null if no part of the batch is seen to fail again.
 */
export async function bisect<T>(
  items: readonly T[],
  failure: string,
  attempt: Attempt<T>,
  isSuspect: (item: T) => boolean = () => false,
): Promise<Culprit<T> | null> {
  if (items.length <= 1) return { items: [...items], failure };
  for (const item of items.filter(isSuspect).slice(0, MAX_SUSPECTS)) {
    const alone = await attempt([item]);
    if (alone !== null) return { items: [item], failure: alone };
  }
  const needed: T[] = [];
  let candidates = [...items];
  // `needed` and `candidates` fail together. Each turn finds the shortest prefix that does, whose last item is needed.
  while (candidates.length > 0) {
    let [low, high] = [0, candidates.length];
    while (high - low > 1) {
      const middle = (low + high) >> 1;
      if ((await attempt([...needed, ...candidates.slice(0, middle)])) === null) low = middle;
      else high = middle;
    }
    // Every prefix has failed, so perhaps the items are not to blame.
    const without = low === 0 && needed.length === 0 ? await attempt([]) : null;
    if (without !== null) return { items: [], failure: without };
    needed.push(...candidates.slice(low, high));
    candidates = candidates.slice(0, low);
    const again = await attempt([...needed]);
    if (again !== null) return { items: needed, failure: again };
    if (needed.length === MAX_TOGETHER) break;
  }
  return null;
}

const MAX_SUSPECTS = 3;
/** A failure that comes by chance would otherwise lead through the whole batch. */
const MAX_TOGETHER = 3;
