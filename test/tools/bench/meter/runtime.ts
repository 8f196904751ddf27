/** Builds a checkout's Worker with the counters around it, and reads them. */
import { randomBytes } from "node:crypto";
import { mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { build } from "esbuild";
import type { RealCoordinator } from "../../../support/harness/coordinator.ts";
import { runToEnd } from "../../../support/harness/rex.ts";
import { processorSeconds, withDescendants } from "../load/processes.ts";
import { type Counts, FAIL_PATH, READ_PATH, type Reading } from "./counting.ts";

/** Give this to the harness as the coordinator's `rex.mjs`, after `buildMeteredWorker`. */
export const METERED_REX = join(import.meta.dirname, "serve.mjs");

const BUILD_TIMEOUT_MS = 120_000;
const REQUEST_TIMEOUT_MS = 10_000;

export interface Use extends Counts {
  cpuMs: number;
}

export interface Measurement {
  use: Use;
  causes: Reading["causes"];
}

export interface TimedMeasurement extends Measurement {
  ms: number;
}

/** As on Cloudflare, and unlike `rex coordinator`: no `PLACE`, no forced garbage collection, and idle objects are evicted. */
const CONFIG = `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "main", worker = .main),
    (name = "internet", network = (allow = ["local"])),
    (name = "objects", disk = (writable = true)),
  ],
  sockets = [(name = "http", http = (), service = "main")],
);
const main :Workerd.Worker = (
  modules = [(name = "worker.js", esModule = embed "worker.js")],
  compatibilityDate = "2026-10-01",
  bindings = [
    (name = "COORDINATOR", durableObjectNamespace = "Coordinator"),
    (name = "REGISTRY", durableObjectNamespace = "Registry"),
    (name = "COORDINATOR_NAME", text = "coordinator"),
    (name = "ALLOW_INSECURE_WEBHOOKS", text = "true"),
    (name = "ADMIN_TOKEN", fromEnvironment = "REX_ADMIN_TOKEN"),
    (name = "SECRET", text = "${randomBytes(32).toString("hex")}"),
  ],
  durableObjectNamespaces = [
    (className = "Coordinator", uniqueKey = "coordinator", enableSql = true),
    (className = "Registry", uniqueKey = "registry", enableSql = true),
  ],
  durableObjectStorage = (localDisk = "objects"),
);
`;

/** Fills `folder` with what `METERED_REX` serves from now on. */
export async function buildMeteredWorker(checkout: string, folder: string): Promise<void> {
  for (const bundle of ["worker", "agent"]) {
    const script = join(checkout, "scripts", "build", `${bundle}.mjs`);
    const { status, stderr } = await runToEnd(process.execPath, [script], { timeoutMs: BUILD_TIMEOUT_MS });
    if (status !== 0) throw new Error(`${script} failed: run \`npm ci\` in that checkout\n${stderr}`);
  }
  mkdirSync(folder);
  const contents = `import * as product from ${JSON.stringify(join(checkout, "dist", "worker", "index.js"))};
    import { wrapProduct } from "./counting.ts";
    const wrapped = wrapProduct(product);
    export const { Coordinator, Registry } = wrapped;
    export default wrapped.default;`;
  await build({
    stdin: { contents, resolveDir: import.meta.dirname },
    outfile: join(folder, "worker.js"),
    bundle: true,
    format: "esm",
    external: ["cloudflare:*", "node:*"],
    logLevel: "error",
  });
  writeFileSync(join(folder, "config.capnp"), CONFIG);
  const { default: workerd } = createRequire(import.meta.url)("workerd") as { default: string };
  symlinkSync(workerd, join(folder, "workerd"));
  process.env["INTERREX_METERED"] = folder;
}

/** Returns what the coordinator has used while `work` ran. */
export async function measureDuring(
  coordinator: RealCoordinator,
  work: () => Promise<unknown>,
): Promise<TimedMeasurement> {
  const before = await read(coordinator);
  await work();
  const after = await read(coordinator);
  return { ...addScaled(after, before, -1), ms: after.ms - before.ms };
}

/** From now on, every access to the objects' storage throws. */
export async function makeStorageFail(coordinator: RealCoordinator): Promise<void> {
  await request(coordinator, FAIL_PATH);
}

/** Returns `a + factor * b`. */
export function addScaled(a: Measurement | null, b: Measurement, factor: number): Measurement {
  const add = <T extends Partial<Use>>(x: Partial<Use> | undefined, y: T | undefined): T => {
    const keys = Object.keys({ ...x, ...y }) as (keyof Use)[];
    return Object.fromEntries(keys.map((key) => [key, (x?.[key] ?? 0) + factor * (y?.[key] ?? 0)])) as T;
  };
  const causes = Object.keys({ ...a?.causes, ...b.causes })
    .map((cause) => [cause, add(a?.causes[cause], b.causes[cause])] as const)
    .filter(([, counts]) => Object.values(counts).some((value) => value !== 0));
  return { use: add(a?.use, b.use), causes: Object.fromEntries(causes) };
}

async function read(coordinator: RealCoordinator): Promise<TimedMeasurement> {
  const { counts, causes } = await request(coordinator, READ_PATH);
  const workerd = withDescendants(coordinator.pid!).at(-1)!;
  return { use: { ...counts, cpuMs: processorSeconds(workerd) * 1_000 }, causes, ms: performance.now() };
}

async function request({ url }: RealCoordinator, path: string): Promise<Reading> {
  const response = await fetch(`${url}${path}`, { signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) });
  return (await response.json()) as Reading;
}
