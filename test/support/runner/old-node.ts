/** What Node 20 lacks of that which vitest's reporter and the tests of real servers use. */

function groupBy<T>(items: Iterable<T>, keyOf: (item: T) => unknown): Map<unknown, T[]> {
  const groups = new Map<unknown, T[]>();
  for (const item of items) groups.set(keyOf(item), [...(groups.get(keyOf(item)) ?? []), item]);
  return groups;
}

function withResolvers(): object {
  const resolvers = {};
  const promise = new Promise((resolve, reject) => void Object.assign(resolvers, { resolve, reject }));
  return { promise, ...resolvers };
}

if (!Object.hasOwn(Map, "groupBy")) Object.assign(Map, { groupBy });
if (!Object.hasOwn(Promise, "withResolvers")) Object.assign(Promise, { withResolvers });
