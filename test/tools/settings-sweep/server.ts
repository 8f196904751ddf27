/** Gives a member its settings, and runs its server alone: without an agent or a cluster. */
import { spawn } from "node:child_process";
import { appendFileSync, closeSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { createConnection } from "mysql2/promise";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { findRunningPostmaster } from "../../../agent/engine/postgres/host/postmaster.ts";
import { AGENT, optionFilePath } from "../../support/harness/mariadb.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { cloneMembers, makeDirectory, type Pristine } from "../../support/harness/pristine.ts";
import { clearDirectory } from "../../support/harness/tempdir.ts";
import { until } from "../../support/harness/until.ts";
import { openClient } from "./client.ts";
import type { Change } from "./plan.ts";
import { type Ask, WITH_CLONE } from "./settings.ts";
import { type CheckJson, checkToJson } from "../../../agent/engine/requirements.ts";

const START = { deadlineMs: 90_000, everyMs: 50 };
const QUOTED_LINES = 4;

/** Appends the settings to the member's configuration. What is no option is set by an `init_file`. */
export function configure(member: RealMember, { database }: Pristine, changes: readonly Change[]): void {
  if (database.engine === "postgres") {
    const lines = changes.map(({ name, value }) => `${name} = '${value.replaceAll("'", "''")}'\n`);
    appendFileSync(join(member.dataDirectory, "postgresql.conf"), lines.join(""));
    return;
  }
  const lines = changes.filter(({ isOption }) => isOption).map(({ name, value }) => optionLine(name, value));
  const statements = changes
    .filter(({ isOption }) => !isOption)
    .map(({ name, value }) => `SET GLOBAL ${name} = ${/^-?[\d.]+$/.test(value) ? value : `'${value}'`};\n`);
  const initFile = join(dirname(member.dataDirectory), "init.sql");
  if (statements.length > 0) {
    writeFileSync(initFile, statements.join(""), { mode: 0o644 });
    lines.push(`init_file = ${initFile}\n`);
  }
  appendFileSync(optionFilePath(member), lines.join(""));
}

function optionLine(name: string, value: string): string {
  // The option's value is the name of the files.
  if (name === "log_bin") return "skip_log_bin\n";
  // MySQL takes no value for it.
  if (name === "core_file") return value === "ON" ? "core_file\n" : "";
  return `${name} = "${value}"\n`;
}

export interface BareServer {
  /** As an administrator, on a session of its own. */
  session: <T>(work: (ask: Ask) => Promise<T>) => Promise<T>;
  /** The server's part of `rex agent --check`. */
  check: () => Promise<CheckJson[]>;
  /** Why an agent would not see it run, or could not read its profile; null if it could. */
  whyUnread: () => Promise<string | null>;
}

/** Starts a copy of the first member by hand, and removes it after `work`. `refused`: why it did not start. */
export async function withBareServer<T>(
  { pristine, tempdir }: { pristine: Pristine; tempdir: string },
  changes: readonly Change[],
  work: (server: BareServer) => Promise<T>,
): Promise<{ result: T } | { refused: string }> {
  const directory = makeDirectory(join(tempdir, "bare"));
  try {
    const [copy] = await cloneMembers(directory, { ...pristine, members: pristine.members.slice(0, 1) });
    if (!copy) throw new Error("there is no member to copy");
    const [port = 0] = await fixedPorts(1);
    const member = { ...copy, port };
    pristine.database.setApart(member);
    configure(member, pristine, changes);
    const refused = await launch(member, pristine);
    if (refused !== null) return { refused };
    const check = async () => {
      const engine = pristine.database.engineOf(member, pristine);
      try {
        return (await engine.check()).map(checkToJson);
      } finally {
        await engine.close();
      }
    };
    const whyUnread = async () => {
      const engine = pristine.database.engineOf(member, pristine);
      try {
        const { report, health } = await engine.observe();
        if (report.state !== "running") return JSON.stringify([report, health.troubles]);
        return await engine.readProfile(START.deadlineMs).then(() => null, String);
      } finally {
        await engine.close();
      }
    };
    const session: BareServer["session"] = (use) => {
      const { ask, close } = openClient(pristine.database.engine, { member }, changes);
      return use(ask).finally(close);
    };
    return { result: await work({ session, check, whyUnread }) };
  } finally {
    await clearDirectory(directory, { files: [], segments: [] });
  }
}

/** Null when the server has started, even if it lets nobody in: that is for `--check` to find. */
async function launch(member: RealMember, { database, binDirectory, account }: Pristine): Promise<string | null> {
  const { dataDirectory, port, socketDirectory, logFile } = member;
  const isPostgres = database.engine === "postgres";
  // As a primary, which needs settings that a standby does not.
  rmSync(join(dataDirectory, "standby.signal"), { force: true });
  const program = { postgres: "postgres", mariadb: "mariadbd", mysql: "mysqld" }[database.engine];
  const args = isPostgres
    ? ["-D", dataDirectory, "-k", socketDirectory]
    : [
        `--defaults-file=${optionFilePath(member)}`,
        `--datadir=${dataDirectory}`,
        `--port=${port}`,
        `--socket=${getSocketPath(member)}`,
      ];
  // With another default engine it would continue without InnoDB.
  if (database.engine === "mariadb") args.push("--innodb=FORCE");
  if (database.engine === "mysql") args.push(WITH_CLONE);
  const log = openSync(logFile, "a", 0o600);
  const child = spawn(join(binDirectory, program), args, {
    cwd: dataDirectory,
    stdio: ["ignore", log, log],
    ...account,
  });
  closeSync(log);
  let end: string | null = null;
  child.once("error", ({ message }) => (end = message));
  child.once("exit", (status, signal) => (end = signal ?? `exit status ${status}`));
  const hasStarted = async () =>
    isPostgres ? findRunningPostmaster(dataDirectory)?.status === "ready" : greets(member);
  const how = await until("the server's start", START, async () => end ?? (await hasStarted())).catch(
    (error: Error) => error.message,
  );
  if (how === true) return null;
  const lines = readFileSync(logFile, "utf8").trimEnd().split("\n");
  const errors = lines.filter((line) => /ERROR|FATAL|invalid/.test(line));
  return `${how}: ${(errors.length > 0 ? errors.slice(0, QUOTED_LINES) : lines.slice(-QUOTED_LINES)).join(" | ")}`;
}

async function greets(member: RealMember): Promise<boolean> {
  try {
    (await createConnection({ socketPath: getSocketPath(member), user: AGENT })).destroy();
    return true;
  } catch (error) {
    return ((error as { errno?: number }).errno ?? 0) > 0;
  }
}
