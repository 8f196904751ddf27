/** What people and machines get wrong, through real processes: each has a refusal of its own, and changes nothing. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, expect } from "vitest";
import { agentConfig, type HostPlan } from "../../support/harness/agent-config.ts";
import { DATASERVICE, ROUTER, type RealCluster } from "../../support/harness/cluster.ts";
import { clientFor } from "../../support/harness/coordinator.ts";
import { RealHost } from "../../support/harness/host.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { demoAccount } from "../../support/harness/postgres.ts";
import { REX, runRex, runToEnd, type ProcessResult } from "../../support/harness/rex.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { test } from "../../support/servers/fixtures.ts";

const REFUSAL_MS = 30_000;
const POLL_EVERY_MS = 20;

let cluster: RealCluster;
let tempdir: string;
let places = 0;
const stopAsking = new AbortController();

test.beforeAll(async ({ stage }) => {
  ({ tempdir } = stage);
  // A member whose agent a test has ended stays as it is.
  cluster = await stage.cluster({ create: { settings: { silentMs: 300_000 } } });
  await cluster.untilOnline();
});

afterAll(() => {
  stopAsking.abort();
});

/** What nothing here may change. The events are part of it. */
async function picture() {
  const { epoch, primary, policy, datasources, operation } = await cluster.status();
  const { events } = await cluster.client.events(DATASERVICE, 0);
  // Who was refused, a right or a command, is noted: that is all that a refusal leaves behind.
  const told = events.filter(({ kind }) => kind !== "forbidden" && kind !== "operator-refused").length;
  const states = datasources.map(({ member, role, state, reason }) => ({ member, role, state, reason }));
  return { epoch, primary, policy, operation, states, told };
}

async function changesNothing<T>(work: () => Promise<T>): Promise<T> {
  const before = await picture();
  const result = await work();
  expect(await picture()).toEqual(before);
  return result;
}

function newPlace(): string {
  places += 1;
  return join(tempdir, `place-${places}`);
}

/** The router's own plan, for an agent elsewhere: it needs no server to be refused. */
function routerPlan(change: Partial<HostPlan>): HostPlan {
  const { plan } = cluster.host(ROUTER);
  return { ...plan, directory: newPlace(), connector: { port: 0, holdTimeoutMs: 1_000 }, ...change };
}

/** Starts an agent and waits until its log tells a refusal of the coordinator. Returns its code and detail. */
async function refusalTo(host: RealHost): Promise<{ code: string; detail: string }> {
  const log = join(host.plan.directory, "agent.log");
  await host.startAgent();
  try {
    return await until("a refusal", { deadlineMs: REFUSAL_MS, everyMs: POLL_EVERY_MS }, () => {
      const refusal = entriesOf(log).find(({ msg }) => msg === "coordinator refuses");
      return refusal
        ? { code: String(refusal["code"]), detail: String(refusal["detail"]) }
        : notYet(readFileSync(log, "utf8"));
    });
  } finally {
    await host.endAgent();
  }
}

function entriesOf(log: string): Record<string, unknown>[] {
  return readFileSync(log, "utf8")
    .split("\n")
    .filter((line) => line.startsWith("{"))
    .map((line) => JSON.parse(line) as Record<string, unknown>);
}

/** The console, as an administrator of this cluster. */
function console(...words: string[]): Promise<ProcessResult> {
  return cluster.rex([...words, "--json"]);
}

function codeOf({ stderr }: ProcessResult): unknown {
  const line = stderr.split("\n").find((text) => text.startsWith("{")) ?? "{}";
  return (JSON.parse(line) as { error?: { code?: unknown } }).error?.code;
}

test("a misspelt configuration key is reported with the likely intended key", async () => {
  const place = newPlace();
  mkdirSync(place);
  const config = join(place, "agent.toml");
  writeFileSync(join(place, "token"), "rex_agent_alpha_1_2", { mode: 0o600 });
  writeFileSync(config, agentConfig(routerPlan({})).replace("hold_timeout_ms", "hold_timout_ms"));
  const { status, stderr } = await changesNothing(() => runRex(["agent", "--config", config]));
  expect(status).toBe(1);
  expect(stderr).toContain("connector.hold_timout_ms is no key of this file: did you mean hold_timeout_ms?");
  expect(existsSync(join(place, "state"))).toBe(false);
});

test("an agent with a forged token is refused", async () => {
  const host = new RealHost(routerPlan({ token: `rex_agent_${DATASERVICE}_forged_${"0".repeat(43)}` }));
  expect((await changesNothing(() => refusalTo(host))).code).toBe("unauthorized");
});

test("an agent with another host's token is refused", async () => {
  const { token } = cluster.host("db2").plan;
  const host = new RealHost(routerPlan({ token }));
  expect((await changesNothing(() => refusalTo(host))).code).toBe("forbidden");
});

// Spec: ID-7
test("a second agent on the same state directory exits at once", async () => {
  const host = cluster.host(ROUTER);
  const state = host.stateDirectory;
  await changesNothing(async () => {
    const second = spawn(process.execPath, [REX, "agent", "--config", host.configPath], {
      stdio: ["ignore", "ignore", "pipe"],
    });
    // It waits for the first one's end, and is told to end before that.
    const said = JSON.parse(String((await once(second.stderr, "data"))[0])) as Record<string, unknown>;
    second.kill("SIGTERM");
    expect(await once(second, "exit")).toEqual([0, null]);
    expect(said).toMatchObject({ state_directory: state });
    expect(said["msg"]).toMatch(/runs on this state directory \(process \d+\): waiting for its end$/);
  });
  const { status, stdout } = await runRex(["agent", "--config", host.configPath, "--check"]);
  expect(stdout).toContain("another one would wait for its end");
  expect(status).toBe(0);
  expect(host.isAgentRunning).toBe(true);
});

test("a second agent of one host, with a state directory of its own, is refused", async () => {
  const { code, detail } = await changesNothing(() => refusalTo(new RealHost(routerPlan({}))));
  expect(code).toBe("second-agent");
  expect(detail).toContain(ROUTER);
});

test("an agent whose state file is on a full disk reports that, and does not start", async () => {
  const host = new RealHost(routerPlan({}));
  const state = host.stateDirectory;
  mkdirSync(state, { mode: 0o700 });
  const isRoot = process.getuid?.() === 0;
  const complaint = isRoot
    ? "(ENOSPC): free some space on its disk"
    : "(EFBIG): make its directory writable for the agent";
  const agent = `exec '${process.execPath}' '${REX}' agent --config '${host.configPath}'`;
  // In a mount namespace of its own the little disk goes away with the process, whatever ends it.
  const fullDisk = `mount -t tmpfs -o size=16k tmpfs '${state}' && { head -c 100k /dev/zero > '${state}/filler' 2>/dev/null; ${agent}; }`;
  const noMoreBytes = `trap '' XFSZ; ulimit -f 0; ${agent}`;
  const { status, stderr } = await changesNothing(() =>
    isRoot ? runToEnd("unshare", ["--mount", "sh", "-c", fullDisk]) : runToEnd("sh", ["-c", noMoreBytes]),
  );
  expect(status).toBe(1);
  expect(stderr).toContain(`state file ${join(state, "state.json")} cannot be written ${complaint}`);
});

test("a poll with an older protocol version is refused as unsupported before its other fields are validated", async () => {
  const { url } = cluster.coordinator;
  const response = await changesNothing(() =>
    fetch(`${url}/v1/dataservices/${DATASERVICE}/poll`, {
      method: "POST",
      headers: { authorization: `Bearer ${cluster.host(ROUTER).plan.token}`, "content-type": "application/json" },
      body: JSON.stringify({ protocol: 0 }),
      signal: AbortSignal.timeout(REFUSAL_MS),
    }),
  );
  expect(response.status).toBe(400);
  expect(await response.json()).toMatchObject({ code: "unsupported-protocol", detail: expect.stringMatching(/0.*1/) });
});

// Spec: POLICY-4
test("a failover of a healthy primary is refused", async () => {
  const ended = await changesNothing(() => console("failover", "--yes"));
  expect(ended.status).toBe(1);
  expect(codeOf(ended)).toBe("primary-is-healthy");
});

test("a failover without confirmation is refused when there is no terminal to ask on", async () => {
  const ended = await changesNothing(() => console("failover"));
  expect(ended.status).toBe(1);
  expect(codeOf(ended)).toBe("needs-confirmation");
});

test("a command that names an unknown member is refused", async () => {
  for (const words of [
    ["datasource", "db9", "fail", "--yes"],
    ["failover", "to", "db9", "--yes"],
  ]) {
    const ended = await changesNothing(() => console(...words));
    expect(ended.status).toBe(1);
    expect(codeOf(ended)).toBe("unknown-member");
  }
});

test("a dataservice that exists is not created again", async () => {
  const ended = await changesNothing(() => console("create", DATASERVICE, "--members", "db1,db2", "--primary", "db1"));
  expect(ended.status).toBe(1);
  expect(codeOf(ended)).toBe("dataservice-exists");
});

test("a second coordinator on the same folder exits at once, and the first continues", async () => {
  const folder = join(cluster.directory, "coordinator", "data");
  const { status, stderr } = await changesNothing(() => runRex(["coordinator", "--data", folder, "--port", "0"]));
  expect(status).toBe(1);
  expect(stderr).toContain(folder);
  expect(cluster.coordinator.isRunning).toBe(true);
});

test("members with different system identifiers are never bootstrapped", async () => {
  const { client, tokens } = await newDataservice("beta", ["m1", "m2"]);
  const hosts = await strangers([hostPlan("beta", "m1", tokens), hostPlan("beta", "m2", tokens)]);
  const event = await changesNothing(async () => {
    await Promise.all(hosts.map((host) => host.startAgent()));
    return until("the obstacle is told", { deadlineMs: REFUSAL_MS, everyMs: POLL_EVERY_MS }, async () => {
      const { events } = await client.events("beta", 0);
      const found = events.find(({ kind }) => kind === "founding-blocked");
      return found ? found : notYet(JSON.stringify(events));
    });
  });
  expect(event.data).toMatchObject({ why: "several-systems", members: ["m1", "m2"] });
  expect(await client.status("beta")).toMatchObject({ founded: false, epoch: 0, primary: null });
  await Promise.all(hosts.map((host) => host.endAgent()));
  await Promise.all(hosts.map((host) => host.kill()));
});

test("a server with another system identifier is refused as a member, and the original server is accepted again", async () => {
  const member = cluster.host("db3");
  await member.endAgent();
  const [stranger] = await strangers([member.plan]);
  if (!stranger) throw new Error("no stranger was made");
  const before = await picture();
  const { code, detail } = await refusalTo(stranger);
  expect(code).toBe("wrong-system");
  expect(detail).toContain("db3");
  expect(await picture()).toMatchObject({ epoch: before.epoch, primary: before.primary, policy: before.policy });
  await stranger.kill();

  const own = new RealHost(member.plan);
  await own.startAgent();
  const { epoch, primary } = await cluster.untilOnline();
  expect({ epoch, primary }).toEqual({ epoch: before.epoch, primary: before.primary });
  await own.endAgent();
});

// The last of all, because today the second agent really takes the server over; `fails` goes when it is refused.
// Spec: ID-7
test("an agent exits if another agent already manages its data directory", async () => {
  const { client, tokens } = await newDataservice("gamma", ["m1"]);
  const { server } = cluster.host("db2").plan;
  const host = new RealHost({ ...hostPlan("gamma", "m1", tokens), server });
  await changesNothing(async () => {
    await host.startAgent();
    try {
      const failure = await until(
        "the second agent's end",
        { deadlineMs: REFUSAL_MS, everyMs: POLL_EVERY_MS },
        async () => {
          const why = await host.agentFailure();
          return why === null ? notYet("it looks after the same server") : why;
        },
      );
      expect(failure).toContain("exit status 1");
      expect(failure).toContain(`server.data_directory = "${server?.member.dataDirectory}": another agent`);
    } finally {
      await host.endAgent();
    }
  });
  expect((await client.status("gamma")).founded).toBe(false);
});

async function newDataservice(name: string, members: string[]) {
  const { url, adminToken } = cluster.coordinator;
  const client = clientFor(url, adminToken, stopAsking.signal);
  const { tokens } = await client.create({
    name,
    members: members.map((each) => ({ name: each })),
    primary: members[0] ?? "",
  });
  return { client, tokens };
}

function hostPlan(dataservice: string, name: string, tokens: readonly { host: string; token: string }[]): HostPlan {
  const token = tokens.find(({ host }) => host === name)?.token ?? "";
  return {
    name,
    dataservice,
    directory: newPlace(),
    coordinatorUrl: cluster.coordinator.url,
    token,
    server: null,
    connector: null,
  };
}

/** The planned hosts with running, read-only servers that were initialised each for itself. */
async function strangers(plans: readonly HostPlan[]): Promise<RealHost[]> {
  const account = await demoAccount();
  const { binDirectory = "" } = cluster.host("db1").plan.server ?? {};
  const hosts: RealHost[] = [];
  for (const plan of plans) {
    const directory = newPlace();
    mkdirSync(directory, { mode: 0o711 });
    const [port = 0] = await fixedPorts(1);
    const members = await POSTGRES.create({
      binDirectory,
      directory,
      account,
      members: [{ name: plan.name, port }],
      isOwnSystem: true,
    });
    await startReadOnly(members, { binDirectory, account });
    const [member] = members;
    if (member) hosts.push(new RealHost({ ...plan, server: { member, binDirectory, account } }));
  }
  return hosts;
}
