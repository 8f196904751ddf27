/** Helpers for tests with several coordinators of one dataservice, which send requests to each one separately. */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { onTestFinished } from "vitest";
import type { Status } from "#shared/protocol/api.ts";
import { createClient } from "../../../cli/client.ts";
import { pinnedSettings } from "../../../cli/copies/client.ts";
import { OwnedChild } from "../harness/child.ts";
import { DATASERVICE } from "../harness/cluster.ts";
import { checkHealth } from "../harness/coordinator.ts";
import { fixedPorts } from "../harness/ports.ts";
import { runRex } from "../harness/rex.ts";
import { notYet, until } from "../harness/until.ts";
import { ROOT } from "../runner/suites.ts";

export interface CoordinatorEndpoint {
  url: string;
  adminToken: string;
}

const POLL_LIMITS = { deadlineMs: 60_000, everyMs: 100 };

export function clientAt({ url, adminToken }: CoordinatorEndpoint) {
  const access = { ...pinnedSettings({ url, ca: null }, adminToken), requestTimeoutMs: POLL_LIMITS.deadlineMs };
  return createClient(access, new AbortController().signal);
}

export function untilShown(
  coordinator: CoordinatorEndpoint,
  what: string,
  holds: (status: Status) => boolean,
): Promise<Status> {
  return until(what, POLL_LIMITS, async () => {
    const status = await clientAt(coordinator).status(DATASERVICE);
    return holds(status) ? status : notYet(JSON.stringify([status.coordinator, status.problems]));
  });
}

export function rexAt({ url, adminToken }: CoordinatorEndpoint, ...args: string[]) {
  return runRex(args, { environment: { REX_URL: url, REX_TOKEN: adminToken }, timeoutMs: 2 * POLL_LIMITS.deadlineMs });
}

/** Runs the Worker as `wrangler.toml` deploys it, until the test ends. Wrangler makes no network requests. */
export async function wranglerDev(directory: string, secret: string): Promise<CoordinatorEndpoint> {
  mkdirSync(directory, { recursive: true });
  const [port, inspector] = await fixedPorts(2);
  const [url, adminToken] = [`http://127.0.0.1:${port}`, "the-administrator-on-cloudflare"];
  const child = await OwnedChild.start({
    name: "wrangler dev",
    command: process.execPath,
    args: [
      [join(ROOT, "node_modules/wrangler/wrangler-dist/cli.js"), "dev", "--cwd", ROOT, "--persist-to", directory],
      ["--ip", "127.0.0.1", "--port", String(port), "--inspector-port", String(inspector), "--log-level", "warn"],
      ["--var", `SECRET:${secret}`, "--var", `ADMIN_TOKEN:${adminToken}`],
    ].flat(),
    cwd: directory,
    env: {
      ...process.env,
      XDG_CONFIG_HOME: directory,
      WRANGLER_HIDE_BANNER: "true",
      WRANGLER_SEND_METRICS: "false",
      CLOUDFLARE_CF_FETCH_ENABLED: "false",
    },
    logFile: join(directory, "wrangler.log"),
  });
  onTestFinished(() => child.end(5_000));
  await until("wrangler dev answers", { deadlineMs: 180_000, everyMs: 500 }, async () => {
    if (!child.isRunning) throw new Error(child.logTail());
    return checkHealth(url, child);
  });
  return { url, adminToken };
}
