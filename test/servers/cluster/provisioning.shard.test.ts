/** Members that are rebuilt and restarted, while clients write. */
import { existsSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect } from "vitest";
import { CLONE_COMMAND } from "../../../agent/engine/postgres/rebuild/clone-command.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { withSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";
import { wordsForEmpty } from "../check-remedies/printed.ts";

const POLL_LIMITS = { deadlineMs: 60_000, everyMs: 50 };
const QUESTION_MS = 30_000;

let cluster: RealCluster;
/** While this file exists, the copies of db4 make no progress. */
let brake: string;

test.beforeAll(async ({ stage }) => {
  cluster = await stage.cluster();
  await cluster.untilOnline();
  brake = join(cluster.directory, "brake");
});

async function rex(...words: string[]): Promise<string> {
  const { status, stdout, stderr } = await cluster.rex(words);
  if (status !== 0) throw new Error(`rex ${words.join(" ")} ended with ${status}: ${stderr}`);
  return stdout;
}

function portOf(member: string): number {
  return cluster.servers.find((server) => server.member === member)?.port ?? 0;
}

function ask(port: number, sql: string): Promise<unknown> {
  return withSession({ port, deadlineMs: QUESTION_MS }, async (client) => {
    const { rows } = await client.query<Record<string, unknown>>(sql);
    return Object.values(rows[0] ?? {})[0];
  });
}

function startOf(member: string): Promise<unknown> {
  return ask(portOf(member), "SELECT pg_postmaster_start_time()::text");
}

async function problemOf(member: string): Promise<string> {
  const { problems } = await cluster.status();
  return problems.flatMap((problem) => (problem.member === member ? [problem.code, problem.detail] : [])).join(" ");
}

// Spec: PROVISION-1
test("a new member with an empty data directory is filled from a replica, and becomes ONLINE", async ({ stage }) => {
  await ask(cluster.connectorPort, "CREATE TABLE kept AS SELECT generate_series(1, 1000) AS n");
  const token = (await rex("member", "add", "db4")).trim();
  const pristine = await stage.pristine();
  const slow = `while [ -e '${brake}' ]; do echo ' 1024/4096 kB (25%), 0/1 tablespace' >&2; sleep 0.1; done; ${CLONE_COMMAND}`;
  await cluster.addMember("db4", token, pristine, { isEmpty: true, more: { clone_command: slow } });
  await until("its problem", POLL_LIMITS, async () => {
    const problem = await problemOf("db4");
    return problem.startsWith("needs-provision") || notYet(problem);
  });
  const member = cluster.host("db4").plan.server?.member as RealMember;
  const transcript = await rex(...(await wordsForEmpty(member, pristine)));
  expect(transcript).toMatch(/^PROVISIONING 'db4@alpha' FROM 'db[23]@alpha'$/m);
  expect(transcript).toContain("PROVISION OF 'db4@alpha' WAS SUCCESSFUL");
  await cluster.untilOnline();
  expect(await ask(portOf("db4"), "SELECT count(*)::int FROM kept")).toBe(1_000);
});

// Spec: PROVISION-1, PROVISION-2, CANCEL-1
test("provisioning shows its progress, and can be cancelled and repeated; a cancel leaves the member's old server running", async () => {
  const { dataDirectory } = cluster.host("db4").plan.server?.member ?? { dataDirectory: "" };
  const beside = () => readdirSync(dirname(dataDirectory)).filter((name) => name.startsWith("data."));
  const started = await startOf("db4");
  writeFileSync(brake, "");
  const provision = cluster.rex(["datasource", "db4", "provision", "from", "db3"]);
  await until("its progress", POLL_LIMITS, async () => {
    const problem = await problemOf("db4");
    return problem.includes("clone of db3: 1.0 of 4.2 MB") || notYet(problem);
  });
  expect((await cluster.status()).operation?.copy).toMatchObject({ member: "db4", copiedBytes: 1_048_576 });
  expect(await rex("cancel")).toContain("CANCELLED BY admin");
  expect(await provision).toMatchObject({ status: 1, stderr: expect.stringContaining("cancelled") as string });
  await cluster.untilOnline();
  expect(await startOf("db4")).toBe(started);
  await until("the copy is removed", () => beside().length === 0);
  const again = cluster.rex(["datasource", "db4", "provision", "from", "db3"]);
  await until("the second copy", POLL_LIMITS, async () => {
    const problem = await problemOf("db4");
    return problem.includes("clone of db3: 1.0 of 4.2 MB") || notYet(problem);
  });
  cluster.host("db4").killAgents();
  await cluster.host("db4").startAgent();
  rmSync(brake);
  expect(await again).toMatchObject({ status: 0 });
  await cluster.untilOnline();
  expect(await startOf("db4")).not.toBe(started);
  expect(beside()).toEqual([expect.stringMatching(/^data\.replaced-\d{8}T\d{9}Z$/)]);
  expect(existsSync(join(dataDirectory, "standby.signal"))).toBe(true);
});

// Spec: RESTART-1, RESTART-2
test("settings that wait for a restart are shown, and a rolling restart applies them on every member", async () => {
  const members = ["db1", "db2", "db3", "db4"];
  for (const member of members) {
    await ask(portOf(member), "ALTER SYSTEM SET track_activity_query_size = 2048");
    await ask(portOf(member), "SELECT pg_reload_conf()");
  }
  await until("the problems", POLL_LIMITS, async () => {
    const problems = await Promise.all(members.map(problemOf));
    const isTold = problems.every((problem) => problem.includes("restart-pending"));
    return isTold || notYet(problems.join());
  });
  const before = await Promise.all(members.map(startOf));
  await rex("datasource", "db3", "restart");
  expect(await startOf("db3")).not.toBe(before[2]);
  expect((await cluster.rex(["datasource", "db1", "restart"])).stderr).toContain("`switch`");
  const transcript = await rex("restart", "--rolling", "--pending");
  expect(transcript).not.toContain("RESTARTING THE DATA SERVER OF 'db3@alpha'");
  expect(transcript).toMatch(/RESTART OF 'db4@alpha' WAS SUCCESSFUL[^]*SWITCH TO 'db\d@alpha' WAS SUCCESSFUL/);
  await cluster.untilOnline();
  expect((await cluster.status()).primary).not.toBe("db1");
  for (const member of members) expect(await ask(portOf(member), "SHOW track_activity_query_size")).toBe("2kB");
  expect(await ask(cluster.connectorPort, "SELECT count(*)::int FROM kept")).toBe(1_000);
});
