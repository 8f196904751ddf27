/** `validate` knows what `rex agent --check` knows on any host, and a remedy that is typed ends its finding. Spec: VALIDATE-2 */
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createConnection } from "mysql2/promise";
import { expect } from "vitest";
import type { Readiness } from "#shared/protocol/readiness.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { AGENT, MARIADB, optionFilePath } from "../../support/harness/mariadb.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";
import { query, reload } from "../postgres/members.ts";

const POLL_LIMITS = { deadlineMs: 60_000, everyMs: 100 };

let cluster: RealCluster;

test.beforeAll(async ({ stage }) => {
  cluster = await stage.cluster();
  await cluster.untilOnline();
});

/**
 * One `validate`, and the findings and warnings that the hosts' checks add. What the account of the tests may not do is
 * left out. The agents also try their logins twice a minute, and a refusal that they find replaces the check's finding.
 */
async function validate() {
  const { status, stdout } = await cluster.rex(["validate", "--json"]);
  const { findings, warnings = [] } = JSON.parse(stdout) as Readiness;
  return {
    status,
    failures: findings.filter(({ code }) => code.includes("check") || code === "replication-refused"),
    warnings: warnings.filter(({ check = "" }) => !/^(?:lease firewall|priority)/.test(check)),
  };
}

test("`validate` shows a warning that all hosts share only once, and still exits with 0", async () => {
  await query(cluster.member("db1"), "CREATE UNLOGGED TABLE scratch (n int)");
  // On a busy machine a late poll is a finding for a moment.
  const screen = await until("no finding", POLL_LIMITS, async () => {
    const { status, stdout } = await cluster.rex(["validate"]);
    return status === 0 && stdout.includes("db3: check 'unlogged") ? stdout : notYet(stdout);
  });
  expect(screen).toMatch(/^alpha is ready for a failover\..*\nThe timing is (?:.+\n)+\nWARNINGS:\n/);
  expect(screen).toContain("* db1, db2 and db3: check 'unlogged tables': 1 in this database");
  await query(cluster.member("db1"), "DROP TABLE scratch");
});

test("`validate` reports a replica whose pg_hba.conf would reject the other members once it is the primary", async () => {
  const hba = join(cluster.member("db3").dataDirectory, "pg_hba.conf");
  const rules = readFileSync(hba, "utf8");
  writeFileSync(hba, rules.replaceAll(/^host\s+replication.*$/gm, ""));
  reload(cluster.member("db3"));
  const { status, failures } = await validate();
  expect(status).toBe(1);
  expect(failures).toMatchObject([
    {
      detail: expect.stringMatching(
        /^(?:db1 and db2: check 'streaming from db3'|The server of db3 refuses .*): .*no pg_hba.conf entry/,
      ),
      remedy: expect.stringMatching(/[Aa]dd to pg_hba.conf on db3: host replication postgres 127.0.0.1\/32/),
    },
  ]);
  writeFileSync(hba, rules);
  reload(cluster.member("db3"));
  await until("no refusal is listed", POLL_LIMITS, async () => {
    const { problems } = await cluster.status();
    return problems.every(({ code }) => code !== "replication-refused");
  });
  expect(await validate()).toMatchObject({ failures: [], warnings: [] });
});

test("`validate` reports a primary whose agent cannot reach its server, until the agent runs with a corrected agent.toml", async () => {
  const host = cluster.host("db1");
  const restart = async () => {
    await host.endAgent();
    await host.startAgent();
    await until("the agent's first poll", POLL_LIMITS, async () => {
      const { checks = [], warnings = [] } = await cluster.client.readiness("alpha");
      const isNew = warnings.some(({ detail }) => /db1.*before the last change/.test(detail));
      return isNew || notYet(JSON.stringify([checks, warnings]));
    });
  };
  await cluster.rex(["set", "policy", "maintenance"]);
  const edit = (line: string) => {
    writeFileSync(host.configPath, readFileSync(host.configPath, "utf8").replace(/^socket_directory = .*$/m, line));
  };
  edit(`socket_directory = "${host.plan.directory}"`);
  await restart();
  const wrong = await validate();
  expect(wrong).toMatchObject({ status: 1, failures: [{ member: "db1", check: "server answers" }] });
  edit(/socket_directory = ".*"/.exec(wrong.failures[0]?.remedy ?? "")?.[0] ?? "");
  expect((await validate()).failures).toMatchObject([
    { member: "db1", check: "configuration file", remedy: "systemctl restart interrex-agent" },
  ]);
  await restart();
  expect((await validate()).failures).toEqual([]);
});

test("`validate` reports a token file that holds another host's token, and prints a command that creates the right token", async () => {
  const path = join(cluster.host("app1").plan.directory, "token");
  writeFileSync(path, cluster.host("db2").plan.token);
  const { failures } = await validate();
  expect(failures).toMatchObject([{ member: "app1", check: "token" }]);
  const [, command = ""] = /^rex (.*), then put what it prints into token_file$/.exec(failures[0]?.remedy ?? "") ?? [];
  writeFileSync(path, (await cluster.rex(command.split(" "))).stdout);
  expect(await validate()).toMatchObject({ failures: [], warnings: [{ member: "app1", check: "configuration file" }] });
});

test("`validate` does not wait for a silent agent, and warns that its last check is old", async () => {
  await cluster.host("app1").endAgent();
  await until("the silence", POLL_LIMITS, async () => {
    const { warnings = [] } = await cluster.client.readiness("alpha");
    return warnings.some(({ member }) => member === "app1") || notYet(JSON.stringify(warnings));
  });
  expect((await validate()).warnings).toContainEqual(
    expect.objectContaining({ code: "check-old", detail: expect.stringMatching(/^app1: last checked \d+ s ago/) }),
  );
});

test("on MariaDB, `validate` reports sync_binlog = 0 only once, and includes findings that only --check has", async ({
  onTestFinished,
}) => {
  await cluster.end();
  const stage = await Stage.open(() => {}, MARIADB);
  onTestFinished(async () => void (await stage.end()));
  cluster = await stage.cluster({ count: 2 });
  await cluster.untilOnline();
  const { host, port } = cluster.member("db1");
  const connection = await createConnection({ host, port, user: AGENT });
  await connection.query("SET GLOBAL sync_binlog = 0");
  await connection.end();
  appendFileSync(optionFilePath(cluster.member("db2")), "read-only = 0\n");
  const { status, stdout } = await cluster.rex(["validate", "--json"]);
  const { findings } = JSON.parse(stdout) as Readiness;
  expect(status).toBe(1);
  expect(findings.filter(({ detail }) => /sync.binlog/.test(detail))).toMatchObject([{ member: "db1" }]);
  expect(findings.filter(({ check }) => check === "start by hand")).toMatchObject([{ member: "db2" }]);
});
