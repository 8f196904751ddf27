/** Polyfills for Node 20 of the functions that vitest's reporter and the tests on real servers use. */

function groupBy<T>(items: Iterable<T>, getKey: (item: T) => unknown): Map<unknown, T[]> {
  const groups = new Map<unknown, T[]>();
  for (const item of items) groups.set(getKey(item), [...(groups.get(getKey(item)) ?? []), item]);
  return groups;
}

function withResolvers(): object {
  const resolvers = {};
  const promise = new Promise((resolve, reject) => void Object.assign(resolvers, { resolve, reject }));
  return { promise, ...resolvers };
}

if (!Object.hasOwn(Map, "groupBy")) Object.assign(Map, { groupBy });
if (!Object.hasOwn(Promise, "withResolvers")) Object.assign(Promise, { withResolvers });
