/** The console of the previous release reads a dataservice that uses what has been added since. */
import { createServer } from "node:http";
import { join } from "node:path";
import { afterAll, describe, expect, vi } from "vitest";
import { commitOf, PREVIOUS } from "../../fixtures/released/read.ts";
import { listenOn } from "../../unit/agent/peer/asking.ts";
import { DATASERVICE, FIRST_PRIMARY, type RealCluster } from "../../support/harness/cluster.ts";
import { runToEnd } from "../../support/harness/rex.ts";
import { test } from "../../support/servers/fixtures.ts";
import { checkOutAgent } from "./code.ts";

const READING = [
  ["ls", "members", "ping", "events", "operations", "operations 2", "token ls", "webhook ls"],
  ["ls db1", "ls -l", "settings", "why", "why db3", "member ls", "router ls", "webhook deliveries WEBHOOK"],
  [
    "services",
    "use alpha",
    "show topology",
    "backups",
    "site ls",
    "config",
    "router ca",
    "incidents",
    "incidents last",
  ],
].flat();
/** The commands whose exit status is 1 if they find something. */
const CHECKS = ["validate", "validate --cached --production", "config diff"];

/** What the releases have added to a dataservice, beside its webhooks, a failover and a restart. */
const FEATURES = [
  "switch to db1",
  "site set east db1,db2,app1",
  "site set west db3",
  "member set db3 never-primary on",
  "set timing distant",
  "backup",
  "config set work_mem 5MB",
  "config allow-difference timezone db3",
  "token create viewer --label a+b@example.com",
  "token create monitor",
  "member add db4 --join",
  "router app1 offline",
];

const RUN = { timeoutMs: 120_000 };

let cluster: RealCluster;
let webhook: string;
let receiver: Awaited<ReturnType<typeof listenOn>>;

async function mustRun(line: string): Promise<string> {
  const { status, stdout, stderr } = await cluster.rex(line.split(" "));
  if (status !== 0) throw new Error(`rex ${line}: ${stdout}${stderr}`);
  return stdout;
}

test.beforeAll(async ({ stage }) => {
  vi.stubEnv("REX_ALLOW_INSECURE_WEBHOOKS", "true");
  receiver = await listenOn(createServer((_, response) => response.end()));
  cluster = await stage.cluster({
    create: { durability: "sync" },
    server: { backup_tool: "command", backup_command: "true" },
  });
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
  for (const line of FEATURES) await mustRun(line);
  webhook = (await cluster.client.webhooks(DATASERVICE))[0]?.id ?? "";
});

afterAll(() => receiver.close());

describe.each(PREVIOUS)("version %s", (version) => {
  test("that release's console runs every read-only command against the current coordinator", async ({ stage }) => {
    const rex = checkOutAgent(commitOf(version), join(stage.tempdir, `released-${version}`));
    const stdin = `${READING.join("\n").replace("WEBHOOK", webhook)}\n`;
    const options = { ...RUN, environment: cluster.rexEnvironment() };
    const ended = await runToEnd(process.execPath, [rex], { ...options, stdin });
    expect(ended.stderr).not.toMatch(/error/i);
    expect(ended).toMatchObject({ status: 0, stdout: expect.stringContaining("/heartbeat") as string });
    for (const line of CHECKS) {
      const { status, stdout, stderr } = await runToEnd(process.execPath, [rex, ...line.split(" ")], options);
      expect([0, 1]).toContain(status);
      expect(stdout + stderr).not.toMatch(/documented shape|TypeError|undefined|\[object/);
      expect(stdout).toContain("db");
    }
    await mustAcceptSettings((await runToEnd(process.execPath, [rex, "--json", "settings"], options)).stdout);
  });
});

test("the coordinator accepts the output of `rex --json settings` as a settings update", async () => {
  const body = await mustRun("--json settings");
  expect(JSON.parse(body)).toHaveProperty("tolerance");
  await mustAcceptSettings(body);
});

async function mustAcceptSettings(body: string): Promise<void> {
  const { url, adminToken } = cluster.coordinator;
  const headers = { authorization: `Bearer ${adminToken}`, "content-type": "application/json" };
  const response = await fetch(`${url}/v1/dataservices/${DATASERVICE}/settings`, { method: "PATCH", headers, body });
  expect(await response.json()).toEqual({ ...(JSON.parse(body) as object), tolerance: undefined });
}
