/** Faults that open sessions and streams hide, and second faults that come before anybody has noticed the first. */
import { chownSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { DATASERVICE } from "../../../support/harness/cluster.ts";
import { AGENT, REPLICATOR } from "../../../support/harness/mariadb.ts";
import { type Case, type Fault, Finding, type Setup } from "../case.ts";
import type { Testbed } from "../testbed.ts";

const NOTICED_WITHIN_MS = 60_000;
/** Longer than the interval between an agent's trial logins. */
const QUIET_MS = 35_000;
const ENGINES = ["postgres", "mariadb", "mysql"] as const;

const PASSWORDS = join(tmpdir(), `interrex-passwords-${process.pid}`);
const WITH_PASSWORD_FILE: Setup = {
  server: { password_file: PASSWORDS },
  beforeStart: () => {
    writeFileSync(PASSWORDS, "", { mode: 0o600 });
    return () => rmSync(PASSWORDS);
  },
};

type Undo = () => Promise<void>;

/** Puts a rule in front of `pg_hba.conf` on every member, as a tool for configuration management might. */
async function prependRule({ cluster, members }: Testbed, rule: string): Promise<Undo> {
  const editAll = (edit: (text: string) => string): void => {
    for (const name of members) {
      const file = (each: string): string => join(cluster.member(name).dataDirectory, each);
      writeFileSync(file("pg_hba.conf"), edit(readFileSync(file("pg_hba.conf"), "utf8")));
      const postmaster = cluster.host(name).servers.length > 0 && readFileSync(file("postmaster.pid"), "utf8");
      if (postmaster) process.kill(Number.parseInt(postmaster), "SIGHUP");
    }
  };
  editAll((text) => `${rule}\n${text}`);
  return async () => editAll((text) => text.replace(`${rule}\n`, ""));
}

/** The change replicates, and is undone by telling the agents the new password. */
async function changePassword(testbed: Testbed, user: string, host: string): Promise<Undo> {
  await testbed.sql((await testbed.roles()).primary, `ALTER USER ${user}@'${host}' IDENTIFIED BY 'new'`);
  await sleep(1_000);
  return async () => writeFileSync(PASSWORDS, `[${user}]\npassword = new\n`);
}

function lockAgentsOut(testbed: Testbed): Promise<Undo> {
  return testbed.engine === "postgres"
    ? prependRule(testbed, "local all all reject")
    : changePassword(testbed, AGENT, "localhost");
}

function lockReplicasOut(testbed: Testbed): Promise<Undo> {
  return testbed.engine === "postgres"
    ? prependRule(testbed, "host replication all all reject")
    : changePassword(testbed, REPLICATOR, "%");
}

function waitForProblem(testbed: Testbed, wanted: string, on: string): Promise<unknown> {
  const isListed = async () =>
    (await testbed.cluster.status()).problems?.some(({ code, member }) => code === wanted && member === on);
  return testbed.waitFor(`${wanted} on ${on}`, isListed, { timeoutMs: NOTICED_WITHIN_MS });
}

function listServers({ cluster, members }: Testbed): string {
  return members.map((name) => Math.min(...cluster.host(name).servers)).join();
}

async function expectRefusedSwitch(testbed: Testbed, reason: RegExp): Promise<void> {
  const servers = listServers(testbed);
  const { status, stdout, stderr } = await testbed.rex("switch");
  if (status === 0 || !reason.test(stdout + stderr)) throw new Finding(`the switch does not say ${reason}`);
  if (listServers(testbed) !== servers) throw new Finding("the refused switch has stopped a server");
}

async function hideAgentLogin(testbed: Testbed): Promise<Fault> {
  const { primary, replica } = await testbed.roles();
  const removeCause = await lockAgentsOut(testbed);
  await waitForProblem(testbed, "login-refused", replica);
  const { detail } = await testbed.cluster.client.readiness(DATASERVICE);
  if (!/cannot be promoted|although it refuses its agent/.test(detail)) throw new Finding(`\`why\` says: ${detail}`);
  await expectRefusedSwitch(testbed, /refuses its agent's login|refused-by-server/);
  const servers = testbed.cluster.host(replica).servers;
  await testbed.cluster.host(primary).kill();
  await sleep(15_000);
  if (!testbed.cluster.host(replica).servers.includes(Math.min(...servers)))
    throw new Finding("the healthy replica was stopped");
  return { cause: /login-refused/, removeCause };
}

async function crashBeforeNoticed(testbed: Testbed): Promise<Fault> {
  const { primary } = await testbed.roles();
  const removeCause = await lockAgentsOut(testbed);
  await testbed.cluster.host(primary).kill();
  return { cause: /login-refused/, removeCause };
}

async function hideReplicaLogin(testbed: Testbed): Promise<Fault> {
  const { primary } = await testbed.roles();
  const undo = await lockReplicasOut(testbed);
  // Nobody has noticed yet, so only the switch's own attempt can find the fault.
  await expectRefusedSwitch(testbed, /refuses new replication connections/);
  await waitForProblem(testbed, "replication-refused", primary);
  const removeCause = async (): Promise<void> => {
    await undo();
    // `ls` still shows the problem, but the switch must not rely on that.
    await testbed.switchPrimary();
  };
  return { cause: /replication-refused/, removeCause };
}

async function expectQuietLogs(testbed: Testbed): Promise<Fault> {
  const read = () => testbed.members.map((name) => readFileSync(testbed.cluster.member(name).logFile, "utf8"));
  await sleep(5_000);
  const before = read();
  await sleep(QUIET_MS);
  const lines = read().flatMap((text, index) => text.slice(before[index]?.length).split("\n"));
  const added = lines.filter(
    (line) => line !== "" && !/(?:check|restart ?)point|Last completed transaction/.test(line),
  );
  if (added.length > 0) throw new Finding(`the servers have logged at rest: ${added.join("\n")}`);
  return {};
}

/** The replica's backup directory is a local one, as if the mount was missing. Spec: WINDOW-5 */
async function unshareBackups(testbed: Testbed): Promise<Fault> {
  const { archiveDirectory: shared, cluster } = testbed;
  const host = cluster.host((await testbed.roles()).replica);
  const local = `${shared}-local`;
  const { uid, gid } = statSync(shared);
  mkdirSync(local, { mode: 0o700 });
  chownSync(local, uid, gid);
  const mount = (directory: string) =>
    host.replaceServer({ more: { ...host.plan.server?.more, backup_directory: directory } });
  await mount(local);
  await cluster.untilOnline();
  await testbed.rex("backup");
  await sleep(60_000);
  return { cause: /backup-missing: The members do not share/, removeCause: () => mount(shared) };
}

/** Spec: WINDOW-5 */
async function deleteBackups(testbed: Testbed): Promise<Fault> {
  await testbed.rex("backup");
  for (const name of readdirSync(testbed.archiveDirectory))
    if (/^\d{8}T/.test(name)) rmSync(join(testbed.archiveDirectory, name), { recursive: true });
  await sleep(60_000);
  return { cause: /backup-missing: There is nothing to recover from/ };
}

const WITH_ARCHIVE = { engines: ["mariadb", "mysql"], needs: { archive: true }, setup: {} } as const;

// Spec: REACH-4
export const CASES: Case[] = [
  { name: "hidden/agent-login", engines: ENGINES, setup: WITH_PASSWORD_FILE, inject: hideAgentLogin },
  { name: "hidden/agent-login-and-crash", engines: ENGINES, setup: WITH_PASSWORD_FILE, inject: crashBeforeNoticed },
  { name: "hidden/replica-login", engines: ENGINES, setup: WITH_PASSWORD_FILE, inject: hideReplicaLogin },
  { name: "hidden/quiet-logs", engines: ENGINES, inject: expectQuietLogs },
  { name: "hidden/unshared-backups", ...WITH_ARCHIVE, inject: unshareBackups },
  { name: "hidden/deleted-backups", ...WITH_ARCHIVE, inject: deleteBackups },
];
