/**
 * A dataservice through `pg_upgrade`, as docs/operate/upgrade-postgresql.md describes it: from the oldest PostgreSQL that is installed to
 * the newest. Where there is only one, the new cluster is of the same version, which `pg_upgrade` allows.
 */
import { execFile } from "node:child_process";
import { chownSync, copyFileSync, existsSync, mkdirSync, renameSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { expect, vi } from "vitest";
import { POSTGRES_VARIABLE } from "../../support/harness/binaries.ts";
import { demoAccount, type Account, type RealMember } from "../../support/harness/postgres.ts";
import { withSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";
import { oldest, server } from "../../support/servers/servers.ts";

const OLD = oldest.binDirectory;
const NEW = server.binDirectory;
const POLL_LIMITS = { deadlineMs: 60_000, everyMs: 50 };
const PROGRAM_MS = 120_000;
const CLUSTER = [
  "--encoding=UTF8",
  "--locale=C",
  "--username=postgres",
  "--auth=trust",
  "--data-checksums",
  "--no-sync",
];

const execute = promisify(execFile);

let account: Account;

async function run(directory: string, program: string, ...words: string[]): Promise<void> {
  const env = { PATH: `${dirname(program)}:/usr/bin:/bin`, LC_ALL: "C" };
  const running = execute(program, words, { cwd: directory, timeout: PROGRAM_MS, env, ...account });
  running.child.stdin?.end();
  const { stdout } = await running;
  process.stdout.write(`${program}: ${stdout.trim().split("\n").at(-1)}\n`);
}

function newDirectory({ dataDirectory }: RealMember, suffix = "new"): string {
  const path = `${dataDirectory}-${suffix}`;
  mkdirSync(path, { mode: 0o700 });
  if (account) chownSync(path, account.uid, account.gid);
  return path;
}

// Spec: UPGRADE-1
test(
  "a dataservice keeps its data and can fail over after an operator has upgraded its primary with pg_upgrade",
  { timeout: 300_000 },
  async ({ stage }) => {
    vi.stubEnv(POSTGRES_VARIABLE, OLD);
    account = await demoAccount();
    const cluster = await stage.cluster();
    await cluster.untilOnline();
    const rex = async (...words: string[]) => {
      const { status, stdout, stderr } = await cluster.rex(words);
      if (status !== 0) throw new Error(`rex ${words.join(" ")} ended with ${status}: ${stderr}`);
      return stdout;
    };
    const count = () =>
      withSession({ port: cluster.connectorPort, deadlineMs: 30_000 }, async (client) => {
        await client.query("CREATE TABLE IF NOT EXISTS kept (n int)");
        await client.query("INSERT INTO kept VALUES (1)");
        return (await client.query<{ n: number }>("SELECT count(*)::int AS n FROM kept")).rows[0]?.n;
      });
    expect(await count()).toBe(1);
    const tableFile = await withSession({ port: cluster.connectorPort, deadlineMs: 30_000 }, async (client) =>
      String((await client.query("SELECT pg_relation_filepath('kept') AS path")).rows[0]?.path),
    );
    await rex("set", "policy", "maintenance");

    const primary = cluster.host("db1");
    const member = primary.plan.server?.member as RealMember;
    await primary.stopServer("fast");
    await until("the end of the reign", POLL_LIMITS, async () => {
      const { primary: reigning } = await cluster.status();
      return reigning === null || notYet(reigning);
    });
    expect((await cluster.rex(["--yes", "datasource", "db1", "upgraded"])).stderr).toContain("no other cluster");
    await primary.endAgent();
    rmSync(join(member.dataDirectory, "standby.signal"));
    const home = dirname(member.dataDirectory);
    /** Makes a new cluster, lets `fill` work on it, and has the agent report it. */
    const serveNew = async (suffix: string, fill: (directory: string) => Promise<void>) => {
      const upgraded = newDirectory(member, suffix);
      await run(home, join(NEW, "initdb"), "-D", upgraded, ...CLUSTER);
      await fill(upgraded);
      for (const file of ["postgresql.conf", "pg_hba.conf"])
        copyFileSync(join(member.dataDirectory, file), join(upgraded, file));
      await run(home, join(NEW, "postgres"), "--single", "-D", upgraded, "template1");
      await primary.replaceServer({ binDirectory: NEW, member: { ...member, dataDirectory: upgraded } });
      await until("the refusal", POLL_LIMITS, async () => {
        const { problems } = await cluster.status();
        const isRefused = problems.some(({ code }) => code === "wrong-system");
        return isRefused || notYet(problems.map(({ code }) => code).join());
      });
    };
    const untilForgotten = async () => {
      await primary.endAgent();
      await until("the end of the refusal", POLL_LIMITS, async () => {
        const { problems } = await cluster.status();
        return !problems.some(({ code }) => code === "wrong-system");
      });
    };
    const sockets = ["-s", member.socketDirectory, "-U", "postgres"];
    const upgrade = (to: string) =>
      run(home, join(NEW, "pg_upgrade"), "-b", OLD, "-B", NEW, "-d", member.dataDirectory, "-D", to, ...sockets);
    const refusal = async () => (await cluster.rex(["--yes", "datasource", "db1", "upgraded"])).stderr;

    await serveNew("empty", async () => {});
    const refusals = [await refusal()];
    await untilForgotten();
    // Older versions leave their logs elsewhere.
    if (server.major >= 15) {
      // It fails at the table's file, long after it has moved the WAL behind the old cluster's.
      const file = join(member.dataDirectory, tableFile);
      await serveNew("failed", async (directory) => {
        renameSync(file, `${file}.away`);
        await upgrade(directory).catch(() => {});
        renameSync(`${file}.away`, file);
      });
      refusals.push(await refusal());
      await untilForgotten();
    }
    const reasons = ["before the old cluster's", ...(server.major >= 15 ? ["pg_upgrade has not finished"] : [])];
    expect(refusals).toEqual(reasons.map((reason) => expect.stringContaining(reason)));
    await serveNew("new", upgrade);
    expect(await rex("--yes", "datasource", "db1", "upgraded")).toContain("CONTINUES WITH THE UPGRADED CLUSTER");
    expect(await count()).toBe(2);

    for (const name of ["db2", "db3"]) {
      const host = cluster.host(name);
      const old = host.plan.server?.member as RealMember;
      await host.stopServer("fast");
      await host.replaceServer({ binDirectory: NEW, member: { ...old, dataDirectory: newDirectory(old) } });
      await until(`${name} heard`, POLL_LIMITS, async () => {
        const { problems } = await cluster.status();
        const codes = problems.flatMap((each) => (each.member === name ? [each.code] : []));
        return !(codes.includes("other-version") || codes.includes("agent-silent")) || notYet(codes.join());
      });
      await rex("datasource", name, "provision");
    }
    await rex("set", "policy", "automatic");
    await cluster.untilOnline();
    await cluster.host("db1").kill();
    await cluster.untilPrimary({ afterEpoch: 2 });
    expect(await count()).toBe(3);
    expect(existsSync(join(member.dataDirectory, "PG_VERSION"))).toBe(true);
  },
);
