/**
 * Wraps the built Worker, and counts what Cloudflare bills. This runs inside workerd, where the Worker and its Durable
 * Objects share one isolate, and so this module's counters.
 */

/** What the Worker has used since it started. */
export interface Counts {
  workerRequests: number;
  /** Calls of either Durable Object, and alarms. */
  objectRequests: number;
  alarms: number;
  rowsRead: number;
  rowsWritten: number;
  /** For how long an object could not hibernate, because of a call, a stream or a delivery. */
  activeMs: number;
}

export interface Reading {
  counts: Counts;
  /** The same counts by their cause: a route, a method of an object, or a statement. */
  causes: Record<string, Partial<Counts>>;
}

/** The meter's own routes, which are not counted. */
export const READ_PATH = "/meter/read";
export const FAIL_PATH = "/meter/fail";

// The benchmarks are checked with Node's types, so the few types of workerd that are needed are declared here.
type Method = (this: unknown, ...args: unknown[]) => unknown;
type Methods = Record<string, Method>;
type Env = Record<string, unknown>;
interface Context {
  waitUntil: (work: Promise<unknown>) => void;
}
interface ObjectState {
  storage: { sql: object; kv: object };
}
type ObjectClass = new (state: ObjectState, env: Env) => { alarm?(...args: unknown[]): unknown };
interface Product {
  default: { fetch: (request: Request, env: Env, context: Context) => Promise<Response> };
  Coordinator: ObjectClass;
  Registry: ObjectClass;
}

const reading: Reading = {
  counts: { workerRequests: 0, objectRequests: 0, alarms: 0, rowsRead: 0, rowsWritten: 0, activeMs: 0 },
  causes: {},
};
let isFailing = false;
let isStoragePatched = false;
const activity = { open: 0, sinceMs: 0 };

export function wrapProduct(product: Product): Product {
  const { fetch } = globalThis;
  globalThis.fetch = (...args) => whileActive(() => fetch(...args));
  return {
    default: {
      fetch: async (request, env, context) => {
        const { pathname } = new URL(request.url);
        if (pathname === FAIL_PATH) isFailing = true;
        if (pathname === FAIL_PATH || pathname === READ_PATH) {
          changeActivity(0);
          return Response.json(reading);
        }
        count(`${request.method} ${pathname}`, "workerRequests");
        const namespaces = ["COORDINATOR", "REGISTRY"].map((name) => [name, wrapNamespace(name, env, context)]);
        return product.default.fetch(request, { ...env, ...(Object.fromEntries(namespaces) as Env) }, context);
      },
    },
    Coordinator: wrapClass(product.Coordinator),
    Registry: wrapClass(product.Registry),
  };
}

function count(cause: string, key: keyof Counts, amount = 1): void {
  if (amount === 0) return;
  reading.counts[key] += amount;
  const counts = (reading.causes[cause] ??= {});
  counts[key] = (counts[key] ?? 0) + amount;
}

/** Cloudflare bills the time of overlapping calls only once. */
function changeActivity(by: number): void {
  const nowMs = Date.now();
  if (activity.open > 0) reading.counts.activeMs += nowMs - activity.sinceMs;
  activity.open += by;
  activity.sinceMs = nowMs;
}

async function whileActive<T>(work: () => T): Promise<Awaited<T>> {
  changeActivity(1);
  try {
    return await work();
  } finally {
    changeActivity(-1);
  }
}

/** Calls are counted at the stub, because inside the object they look like the calls of one method by another. */
function wrapNamespace(name: string, env: Env, context: Context): object {
  const namespace = env[name] as { getByName: (...args: unknown[]) => Methods };
  const wrapMethod =
    (stub: Methods, method: string): Method =>
    async (...args) => {
      count(`${name}.${method}`, "objectRequests");
      const result = (await whileActive(() => stub[method]!(...args))) as { value?: unknown } | undefined;
      if (!(result?.value instanceof ReadableStream)) return result;
      const [source, { readable, writable }] = [result.value, new TransformStream()];
      context.waitUntil(whileActive(() => source.pipeTo(writable)).catch(() => {}));
      return { ...result, value: readable };
    };
  return {
    getByName: (...args: unknown[]) =>
      new Proxy(namespace.getByName(...args), { get: (stub, method) => wrapMethod(stub, String(method)) }),
  };
}

function wrapClass(Base: ObjectClass): ObjectClass {
  return class extends Base {
    constructor(state: ObjectState, env: Env) {
      patchStorage(state);
      super(state, env);
    }

    override alarm(...args: unknown[]): unknown {
      count("alarm", "alarms");
      count("alarm", "objectRequests");
      return whileActive(() => super.alarm?.(...args));
    }
  };
}

function patchStorage({ storage }: ObjectState): void {
  if (isStoragePatched) return;
  isStoragePatched = true;
  patch(storage.sql, "exec", (result, [statement]) => {
    const cursor = result as Pick<Counts, "rowsRead" | "rowsWritten">;
    // A cursor's counts are final only after its caller has read it. They include the rows of indexes.
    queueMicrotask(() => {
      const cause = String(statement).replaceAll(/\s+/g, " ").trim();
      count(cause, "rowsRead", cursor.rowsRead);
      count(cause, "rowsWritten", cursor.rowsWritten);
    });
  });
  for (const owner of [storage, storage.kv]) {
    for (const name of ["put", "delete"]) patch(owner, name, () => count(name, "rowsWritten"));
    patch(owner, "get", () => count("get", "rowsRead"));
  }
  for (const name of ["setAlarm", "deleteAlarm"]) patch(storage, name, () => count(name, "rowsWritten"));
  patch(storage, "getAlarm", () => count("getAlarm", "rowsRead"));
}

/** Calls `after` after each call of a method. While the object is to fail, the method throws instead. */
function patch(owner: object, name: string, after: (result: unknown, args: unknown[]) => void): void {
  const prototype = Object.getPrototypeOf(owner) as Methods;
  const original = prototype[name]!;
  prototype[name] = function (...args) {
    if (isFailing) throw new Error("the meter makes the storage fail");
    const result = original.apply(this, args);
    after(result, args);
    return result;
  };
}
