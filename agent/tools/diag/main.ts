/**
 * `rex diag`: adds this host's information to what the console has fetched from the coordinator, and redacts all of it.
 * Changes nothing.
 */
import { existsSync, readdirSync, statSync } from "node:fs";
import { readFile, statfs } from "node:fs/promises";
import * as os from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { getSystemErrorMap } from "node:util";
import type { Diagnose, DiagRequest, MissingDiagPart } from "#shared/domain/diag.ts";
import { redactPasswords } from "#shared/domain/secret-text.ts";
import { checkToJson } from "../../engine/requirements.ts";
import { agentChecks } from "../check/check.ts";
import { parseToml } from "../../config/keys.ts";
import { readConfig, readServerConfig, type ServerConfig } from "../../config/config.ts";
import { withTimeout } from "../../os/deadline.ts";
import { runForOutput } from "../../os/programs.ts";
import {
  readJournal,
  type LogLine,
  parseOwnLog,
  READ_TIMEOUT_MS,
  parseServerLog,
  redactLog,
  readTail,
} from "./logs.ts";
import { Phrases } from "./phrases.ts";
import {
  runServerProgram,
  assertResponsive,
  messageFiles,
  PROGRAMS,
  redirectedLogs,
  readHbaRules,
  readServerSettings,
  redactSettings,
} from "./server.ts";
import { collectHostNames, Redactor, WITHHELD } from "./redactor.ts";

const ROOT = fileURLToPath(new URL(import.meta.url.endsWith(".ts") ? "../../.." : "../..", import.meta.url));
const DEFAULT_CONFIG = "/etc/interrex/agent.toml";
const COORDINATOR_UNIT = "/etc/systemd/system/interrex-coordinator.service";
const PART_TIMEOUT_MS = 20_000;
/** The timeout for scanning a program for its messages. In some packages `mysqld` is hundreds of MB in size. */
const PROGRAM_TIMEOUT_MS = 120_000;

/**
 * The keys of `agent.toml` whose values are names, paths or addresses, and may be shown. The keys for shell commands
 * and for the token do not match.
 */
const NAMING_KEY =
  /^(?:dataservice|host|coordinator|proxy|database|unit|run_as|on_role_change)$|user$|_(?:file|directory|name|stanza)$/;

type Render<T> = (value: T, redactor: Redactor) => unknown;
const asDocument: Render<unknown> = (value, redactor) => redactor.document(value);
const unredacted: Render<unknown> = (value) => value;

class DiagCollection {
  readonly parts: { name: string; value: unknown; show: (redactor: Redactor) => unknown }[] = [];
  readonly missing: MissingDiagPart[] = [];
  /** Host names, accounts and paths that may be shown wherever they occur. */
  readonly names = new Set([os.hostname(), "localhost", "127.0.0.1", "/etc/interrex", "admin", "connector"]);

  /** Returns undefined if the part cannot be read, and records the reason in `missing`. */
  async read<T>(name: string, read: () => T | Promise<T>, timeoutMs = PART_TIMEOUT_MS): Promise<T | undefined> {
    try {
      return await withTimeout(Promise.resolve().then(read), timeoutMs, name);
    } catch (error) {
      this.missing.push({ part: name, why: error instanceof Error ? error.message : String(error) });
      return undefined;
    }
  }

  async add<T>(name: string, read: () => T | Promise<T>, show: Render<T> = asDocument): Promise<T | undefined> {
    const value = await this.read(name, read);
    if (value === undefined) return undefined;
    this.parts.push({ name, value, show: (redactor) => show(value, redactor) });
    if (show === asDocument) for (const each of collectHostNames(value)) this.names.add(each);
    return value;
  }
}

export const diagMain: Diagnose = async (order) => {
  const collection = new DiagCollection();
  collection.missing.push(...order.missing);
  for (const name of [...order.names, order.agentConfig, order.agentLog, order.coordinatorLog])
    if (name !== undefined) collection.names.add(name);
  await collection.add("system", systemFacts, unredacted);
  for (const [name, response] of Object.entries(order.answers)) await collection.add(name, () => response);
  if (existsSync("/run/systemd/system")) await collection.add("units", unitStates, unredacted);
  if (order.coordinatorLog !== undefined || existsSync(COORDINATOR_UNIT))
    await addOwnLog(collection, "coordinator", order.coordinatorLog);
  else
    collection.missing.push({
      part: "coordinatorLog",
      why: "no coordinator is set up here: run `rex diag` on its host",
    });
  const server = await addAgent(collection, order);
  const redactor = await buildRedactor(collection, server);
  return {
    parts: Object.fromEntries(collection.parts.map(({ name, show }) => [name, show(redactor)])),
    missing: collection.missing.map(({ part, code, why }) => ({
      part,
      why: [code, redactor.text(why)].filter(Boolean).join(": "),
    })),
  };
};

async function systemFacts(): Promise<object> {
  const release = await readFile("/etc/os-release", "utf8").catch(() => "");
  return {
    hostname: os.hostname(),
    os: /^PRETTY_NAME="?([^"\n]*)/m.exec(release)?.[1] ?? null,
    kernel: `${os.release()} ${os.machine()}`,
    node: process.version,
    uid: process.getuid?.(),
    uptimeS: Math.round(os.uptime()),
    processors: os.availableParallelism(),
    load: os.loadavg(),
    memoryBytes: { total: os.totalmem(), available: os.freemem() },
  };
}

async function unitStates(): Promise<string[]> {
  const properties = "Id,UnitFileState,ActiveState,SubState,Result,NRestarts,ExecMainStatus,StateChangeTimestamp";
  const args = ["show", `--property=${properties}`, "interrex*", "postgresql*", "mariadb*", "mysql*"];
  const output = await runForOutput({ file: "systemctl", args }, { timeoutMs: READ_TIMEOUT_MS });
  return output.split("\n\n").map((unit) => unit.trim().replaceAll("\n", ", "));
}

async function addOwnLog(
  collection: DiagCollection,
  of: "agent" | "coordinator",
  file: string | undefined,
): Promise<void> {
  const fromJournal = (): Promise<LogLine[]> =>
    readJournal(`--unit=interrex-${of}`).catch(() => {
      throw new Error(`the journal has none that this account may read: run it as root, or give --${of}-log`);
    });
  await collection.add(
    `${of}Log`,
    async () => parseOwnLog(await (file === undefined ? fromJournal() : readTail(file))),
    redactLog,
  );
}

/**
 * Collects the agent's configuration, logs, state and checks, and the information about its server. The configuration
 * is collected even if the agent would refuse to start with it.
 */
async function addAgent(
  collection: DiagCollection,
  { agentConfig, agentLog }: DiagRequest,
): Promise<ServerConfig | null> {
  const path = agentConfig ?? DEFAULT_CONFIG;
  if (agentConfig === undefined && agentLog === undefined && !existsSync(path)) {
    collection.missing.push({
      part: "agent",
      why: `there is no ${path} here: run \`rex diag\` on the members' hosts too`,
    });
    return null;
  }
  await collection.add("agentConfig", async () => redactAgentConfig(await readFile(path, "utf8"), collection.names));
  await addOwnLog(collection, "agent", agentLog);
  const config = await collection.read("agent", () => readConfig(path));
  const server = await collection.read("server", () => readServerConfig(path));
  const isResponsive =
    !server || (await collection.read("dataDirectory", () => assertResponsive(server.data_directory))) === true;
  if (config) {
    collection.names.add(config.state_directory);
    for (const [name, file] of Object.entries({ agentState: "state.json", peers: "peers.json" }))
      await collection.add(name, async () => JSON.parse(await readFile(join(config.state_directory, file), "utf8")));
    const guardianLog = join(config.state_directory, "guardian.log");
    if (existsSync(guardianLog))
      await collection.add("guardianLog", async () => parseOwnLog(await readTail(guardianLog)), redactLog);
    if (isResponsive) await collection.add("check", async () => (await agentChecks(config)).map(checkToJson));
  }
  if (server && isResponsive) await addServer(collection, server);
  return server ?? null;
}

/**
 * Parses `agent.toml`, and withholds the values that may be secret. Adds the names that the file contains to `names`.
 */
function redactAgentConfig(text: string, names: Set<string>): unknown {
  const redact = (value: unknown, key: string): unknown => {
    if (typeof value === "object" && value !== null)
      return Object.fromEntries(Object.entries(value).map(([inner, each]) => [inner, redact(each, inner)]));
    if (typeof value !== "string") return value;
    if (!NAMING_KEY.test(key))
      return /^[a-z-]+$|^\d+ ?[a-z]*$/i.test(value) && !/command|token|pass|secret/.test(key) ? value : WITHHELD;
    const name = redactPasswords(value.replace(/\/\/.*@/, "//"));
    names.add(name).add(URL.canParse(name) ? new URL(name).hostname : name);
    return name;
  };
  try {
    return redact(parseToml(text), "");
  } catch {
    // The parser's message quotes the faulty line, which may hold a secret.
    throw new Error("it is not valid TOML");
  }
}

async function addServer(collection: DiagCollection, server: ServerConfig): Promise<void> {
  const { engine, data_directory: data, state_directory: state = data } = server;
  for (const name of [data, server.user, PROGRAMS[engine]]) collection.names.add(name);
  await collection.add("serverVersion", async () => (await runServerProgram(server, "--version")).trim(), unredacted);
  await collection.add("dataDisk", async () => {
    const { bsize, blocks, bavail, ffree } = await statfs(data);
    return { totalBytes: bsize * blocks, availableBytes: bsize * bavail, freeInodes: ffree };
  });
  const settings =
    (await collection.add(
      "serverSettings",
      () => readServerSettings(server),
      (value, redactor) => redactSettings(server, value, redactor),
    )) ?? {};
  if (engine === "postgres") await collection.add("pg_hba.conf", () => readHbaRules(server, settings), unredacted);
  const given = server.log_file ?? join(state, `${engine}.log`);
  const isJournal = server.log_file === undefined && engine !== "postgres" && !existsSync(given);
  for (const path of new Set([...(isJournal ? [] : [given]), ...(await redirectedLogs(server, settings))])) {
    collection.names.add(path);
    await collection.add(
      `serverLog ${path}`,
      async () => parseServerLog(engine, await readTail(findNewestLog(path))),
      redactLog,
    );
  }
  const identifier = `--identifier=${PROGRAMS[engine]}`;
  if (isJournal)
    await collection.add("serverLog", async () => parseServerLog(engine, await readJournal(identifier)), redactLog);
}

/** Returns the newest plain-text log in a directory, or `path` itself if it is not a directory. */
function findNewestLog(path: string): string {
  if (!statSync(path).isDirectory()) return path;
  const files = readdirSync(path).map((name) => join(path, name));
  const logs = files.filter((file) => !/\.(?:csv|json|gz)$/.test(file));
  return logs.toSorted((a, b) => statSync(a).mtimeMs - statSync(b).mtimeMs).at(-1) ?? path;
}

/**
 * Builds the redactor, whose allowlist consists of the message texts in the programs of Interrex and of the server. If
 * a server program cannot be read, the only effect is that more text is withheld.
 */
async function buildRedactor(collection: DiagCollection, server: ServerConfig | null): Promise<Redactor> {
  const errors = [...getSystemErrorMap().values()];
  const phrases = new Phrases(JSON.stringify([collection.parts, collection.missing]));
  for (const [, message] of errors) phrases.learn(message);
  const isCheckout = existsSync(join(ROOT, "shared"));
  for (const folder of isCheckout ? ["shared", "agent", "worker", "cli", "selfhost"] : ["dist"]) {
    const files = readdirSync(join(ROOT, folder), { recursive: true, encoding: "utf8" });
    for (const file of files.filter((name) => /\.(?:ts|c?js)$/.test(name)))
      await phrases.readSource(join(ROOT, folder, file));
  }
  for (const file of server ? messageFiles(server) : [])
    await collection.read(`messages of ${file}`, () => phrases.readProgram(file), PROGRAM_TIMEOUT_MS);
  return new Redactor(phrases, [...collection.names, ...errors.map(([code]) => code)]);
}
