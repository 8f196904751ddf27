/** The console of each release reads a dataservice that uses what has been added since. */
import { createServer } from "node:http";
import { join } from "node:path";
import { afterAll, describe, expect, vi } from "vitest";
import { commitOf, RELEASED } from "../../fixtures/released/read.ts";
import { listenOn } from "../../agent/peer/asking.ts";
import { DATASERVICE, FIRST_PRIMARY, type RealCluster } from "../../harness/cluster.ts";
import { runToEnd } from "../../harness/rex.ts";
import { test } from "../support/fixtures.ts";
import { checkOutAgent } from "./code.ts";

/** The reading commands that each release has added. */
const ADDED = [
  ["ls", "members", "ping", "events", "operations", "operations 2", "token ls", "webhook ls"],
  ["ls db1", "settings", "why"],
  ["services", "show topology", "backups"],
  ["config diff"],
  ["incidents", "incidents last"],
];

let cluster: RealCluster;
let receiver: Awaited<ReturnType<typeof listenOn>>;

async function mustRun(line: string): Promise<string> {
  const { status, stdout, stderr } = await cluster.rex(line.split(" "));
  if (status !== 0) throw new Error(`rex ${line}: ${stdout}${stderr}`);
  return stdout;
}

test.beforeAll(async ({ stage }) => {
  vi.stubEnv("REX_ALLOW_INSECURE_WEBHOOKS", "true");
  receiver = await listenOn(createServer((_, response) => response.end()));
  cluster = await stage.cluster({ create: { durability: "sync" } });
  await cluster.untilOnline();
  for (const template of ["teams", "heartbeat"])
    await mustRun(`webhook create http://127.0.0.1:${receiver.port}/${template} --template ${template}`);
  const { epoch } = await cluster.status();
  await cluster.host(FIRST_PRIMARY).kill();
  await cluster.untilPrimary({ afterEpoch: epoch });
  await mustRun(`datasource ${FIRST_PRIMARY} recover`);
  await cluster.untilOnline();
  await mustRun(`datasource ${FIRST_PRIMARY} restart`);
  await cluster.untilOnline();
});

afterAll(() => receiver.close());

describe.each(RELEASED)("version %s", (version) => {
  test("runs every reading command", async ({ stage }) => {
    const rex = checkOutAgent(commitOf(version), join(stage.tempdir, `released-${version}`));
    const stdin = `${ADDED.slice(0, Number(version)).flat().join("\n")}\n`;
    const environment = cluster.rexEnvironment();
    const ended = await runToEnd(process.execPath, [rex], { environment, stdin, timeoutMs: 120_000 });
    expect(ended.stderr).not.toMatch(/error/i);
    expect(ended).toMatchObject({ status: 0, stdout: expect.stringContaining("/heartbeat") as string });
  });
});

test("the output of `rex --json settings` can be sent back", async () => {
  const body = await mustRun("--json settings");
  const { url, adminToken } = cluster.coordinator;
  const headers = { authorization: `Bearer ${adminToken}`, "content-type": "application/json" };
  const response = await fetch(`${url}/v1/dataservices/${DATASERVICE}/settings`, { method: "PATCH", headers, body });
  const { tolerance, ...settings } = JSON.parse(body) as Record<string, unknown>;
  expect(tolerance).toBeDefined();
  expect(await response.json()).toEqual(settings);
});
