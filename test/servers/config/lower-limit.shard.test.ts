/** The steps of "Lower a limit" in the manual, on a host without systemd. */
import { execFileSync } from "node:child_process";
import { chownSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { POSTGRES, withClient } from "../../support/harness/database.ts";
import { until } from "../../support/harness/until.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";

const LOWER = ["config", "set", "max_connections", "80", "--restart"];

test(
  "max_connections can be lowered by the steps in the refusal message and the manual",
  { timeout: 300_000 },
  async () => {
    const stage = await stageForTest(POSTGRES);
    const cluster = await stage.cluster({ create: { durability: "sync" } });
    const { epoch } = await cluster.untilOnline();
    const host = cluster.host("db1");
    if (host.plan.server === null) throw new Error("db1 has no server");
    const { member, binDirectory, account } = host.plan.server;
    const type = async (...words: string[]) => {
      const { status, stdout, stderr } = await cluster.rex(words);
      expect(status, `${stdout}${stderr}`).toBe(0);
    };
    const ask = (sql: string, { port }: { port: number }) =>
      withClient(POSTGRES, { port, deadlineMs: 30_000 }, async (client) => (await client.query(sql)).rows);
    const alter = (sql: string) => {
      const place = ["-h", member.socketDirectory, "-p", String(member.port), "-d", "postgres"];
      execFileSync(join(binDirectory, "psql"), ["-X", ...place, "-U", "postgres", "-c", sql], { cwd: "/", ...account });
    };
    const refused = await cluster.rex(LOWER);
    expect(`${refused.stdout}${refused.stderr}`).toMatch(/Lower\s+a\s+limit/);

    await type("set", "policy", "maintenance");
    alter("ALTER SYSTEM SET max_connections = 80");
    await host.stopServer();
    await until(
      "the end of the term",
      { deadlineMs: 60_000, everyMs: 100 },
      async () => (await cluster.status()).primary === null,
    );
    const signal = join(member.dataDirectory, "standby.signal");
    rmSync(signal);
    const single = ["--single", "-D", member.dataDirectory, "postgres"];
    execFileSync(join(binDirectory, "postgres"), single, { cwd: "/", input: "", stdio: "pipe", ...account });
    writeFileSync(signal, "");
    if (account) chownSync(signal, account.uid, account.gid);
    await host.launchServer();
    expect(await cluster.untilPrimary({ afterEpoch: epoch })).toMatchObject({ primary: "db1" });
    await type("set", "policy", "automatic");
    await cluster.untilOnline();
    alter("ALTER SYSTEM RESET max_connections");
    await type(...LOWER);

    await cluster.untilOnline();
    for (const server of cluster.servers)
      expect(await ask("SHOW max_connections", server)).toEqual([{ max_connections: "80" }]);
  },
);
