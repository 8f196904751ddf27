/**
 * Starts dataservices for the production-like workload. The data directory is built once for each server version, and
 * then copied.
 */
import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { appendFileSync, existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { withConnection } from "../../../../agent/engine/binlog/connection/connection.ts";
import { getSocketPath } from "../../../../agent/engine/binlog/options.ts";
import type { RealCluster, StartOptions } from "../cluster.ts";
import { type Database, POSTGRES, withClient } from "../database.ts";
import { AGENT, CLIENT } from "../mariadb.ts";
import type { RealMember } from "../postgres.ts";
import { createExtraMember, makeDirectory } from "../pristine.ts";
import { startReadOnly } from "../server.ts";
import type { Stage } from "../stage.ts";
import { SCHEMA, sessionSettings, SETTINGS } from "./schema.ts";

const TEMPLATES = "/var/tmp/interrex-at-work";
const LOAD_MS = 3_600_000;
const STEP_MS = 600_000;

/** Runs a statement as the server's administrator. */
export async function queryAsAdmin(
  database: Database,
  member: RealMember,
  sql: string,
): Promise<Record<string, unknown>[]> {
  if (database === POSTGRES)
    return (await withClient(database, { port: member.port, deadlineMs: STEP_MS }, (client) => client.query(sql))).rows;
  const target = { at: { socketPath: getSocketPath(member) }, user: AGENT, password: () => "" };
  return withConnection(target, (connection) => connection.query(sql, STEP_MS));
}

/**
 * Starts a dataservice whose connector keeps sessions, and creates the table `direct`. Without `hasData` the servers
 * are otherwise empty.
 */
export async function startWorkloadCluster(
  stage: Stage,
  { hasData, ...options }: StartOptions & { hasData: boolean },
): Promise<RealCluster> {
  const template = hasData ? await ensureTemplate(stage) : null;
  // The clients' account has no password.
  const passwordFile = join(stage.tempdir, "passwords");
  writeFileSync(passwordFile, "*:*:*:*:\n", { mode: 0o600 });
  const cluster = await stage.cluster({
    ...options,
    connector: { keep_sessions: "true", password_file: JSON.stringify(passwordFile) },
    startServers: async (members, pristine) => {
      const { database } = pristine;
      const lines = [...sessionSettings(database.engine), ...(hasData ? SETTINGS[database.engine] : [])];
      for (const member of members) {
        const file = database.configFileOf(member);
        const settings = readFileSync(file, "utf8");
        if (template !== null) await replaceBy(template, member.dataDirectory);
        writeFileSync(file, `${settings}${lines.join("\n")}\n`);
      }
      await startReadOnly(members, pristine);
    },
  });
  await cluster.untilOnline();
  const { database, connectorPort: port } = cluster;
  await withClient(database, { port, deadlineMs: STEP_MS }, (client) => client.query(database.sql.createDirect));
  return cluster;
}

export async function ensureTemplate(stage: Stage): Promise<string> {
  const pristine = await stage.pristine();
  const { database, binDirectory, account } = pristine;
  const { engine } = database;
  const digest = createHash("sha256")
    .update(JSON.stringify([binDirectory, account, SCHEMA[engine]]))
    .digest("hex");
  const template = join(TEMPLATES, `${engine}-${digest.slice(0, 8)}`);
  if (existsSync(template)) return template;
  console.error(`making the database in ${template}, once: that takes some minutes`);
  const member = await createExtraMember(makeDirectory(join(stage.tempdir, "template")), "db0", pristine);
  const signal = join(member.dataDirectory, "standby.signal");
  const loading =
    database === POSTGRES
      ? ["fsync = off", "shared_buffers = 256MB"]
      : [...SETTINGS[engine], "read-only = 0", "skip-log-bin"];
  appendFileSync(database.configFileOf(member), `${loading.join("\n")}\n`);
  rmSync(signal, { force: true });
  await database.launch(member, pristine);
  if (database !== POSTGRES) await queryAsAdmin(database, member, `GRANT ALL ON \`tenant%\`.* TO ${CLIENT}@'%'`);
  await withClient(database, { port: member.port, deadlineMs: LOAD_MS }, async (client) => {
    for (const sql of SCHEMA[engine]) await client.query(sql);
  });
  await database.stop(member, "fast");
  if (database === POSTGRES) writeFileSync(signal, "");
  // The copies must not share MySQL's server UUID or PostgreSQL's command line.
  for (const name of ["auto.cnf", "postmaster.opts"]) rmSync(join(member.dataDirectory, name), { force: true });
  mkdirSync(TEMPLATES, { recursive: true });
  await replaceBy(member.dataDirectory, `${template}.partial`);
  renameSync(`${template}.partial`, template);
  rmSync(member.dataDirectory, { recursive: true });
  return template;
}

/** The copy is synced, so that its writeback does not disturb a measurement. */
async function replaceBy(source: string, directory: string): Promise<void> {
  const run = promisify(execFile);
  rmSync(directory, { recursive: true, force: true });
  await run("cp", ["-a", "--reflink=auto", source, directory], { timeout: STEP_MS });
  await run("sync", ["-f", directory], { timeout: STEP_MS });
}
