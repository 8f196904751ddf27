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
import type { Diagnose, DiagOrder, Missing } from "#shared/domain/diag.ts";
import { withoutPasswords } from "#shared/domain/secret-text.ts";
import { checkToJson } from "../../engine/requirements.ts";
import { agentChecks } from "../check/check.ts";
import { parseToml } from "../../config/keys.ts";
import { readConfig, readServerConfig, type ServerConfig } from "../../config/config.ts";
import { within } from "../../os/deadline.ts";
import { outputOf } from "../../os/programs.ts";
import { journalOf, type Line, ownLog, READ_TIMEOUT_MS, serverLog, showLog, tailOf } from "./logs.ts";
import { Phrases } from "./phrases.ts";
import {
  askServerProgram,
  assertAnswers,
  messageFiles,
  PROGRAMS,
  redirectedLogs,
  rulesOf,
  settingsOf,
  showSettings,
} from "./server.ts";
import { namesIn, Sieve, WITHHELD } from "./sieve.ts";

const ROOT = fileURLToPath(new URL(import.meta.url.endsWith(".ts") ? "../../.." : "../..", import.meta.url));
const USUAL_CONFIG = "/etc/interrex/agent.toml";
const COORDINATOR_UNIT = "/etc/systemd/system/interrex-coordinator.service";
const PART_TIMEOUT_MS = 20_000;
/** The timeout for scanning a program for its messages. In some packages `mysqld` is hundreds of MB in size. */
const PROGRAM_TIMEOUT_MS = 120_000;

/** The keys of `agent.toml` whose values are names, paths and addresses. Commands and the token are not among them. */
const NAMING_KEY =
  /^(?:dataservice|host|coordinator|proxy|database|unit|run_as|on_role_change)$|user$|_(?:file|directory|name|stanza)$/;

type Show<T> = (value: T, sieve: Sieve) => unknown;
const asDocument: Show<unknown> = (value, sieve) => sieve.document(value);
const asItIs: Show<unknown> = (value) => value;

class Collection {
  readonly parts: { name: string; value: unknown; show: (sieve: Sieve) => unknown }[] = [];
  readonly missing: Missing[] = [];
  /** Host names, accounts and paths that may be shown wherever they occur. */
  readonly names = new Set([os.hostname(), "localhost", "127.0.0.1", "/etc/interrex", "admin", "connector"]);

  /** Returns undefined if the part cannot be read, and records the reason in `missing`. */
  async read<T>(name: string, read: () => T | Promise<T>, ms = PART_TIMEOUT_MS): Promise<T | undefined> {
    try {
      return await within(Promise.resolve().then(read), ms, name);
    } catch (error) {
      this.missing.push({ part: name, why: error instanceof Error ? error.message : String(error) });
      return undefined;
    }
  }

  async add<T>(name: string, read: () => T | Promise<T>, show: Show<T> = asDocument): Promise<T | undefined> {
    const value = await this.read(name, read);
    if (value === undefined) return undefined;
    this.parts.push({ name, value, show: (sieve) => show(value, sieve) });
    if (show === asDocument) for (const each of namesIn(value)) this.names.add(each);
    return value;
  }
}

export const diagMain: Diagnose = async (order) => {
  const all = new Collection();
  all.missing.push(...order.missing);
  for (const name of [...order.names, order.agentConfig, order.agentLog, order.coordinatorLog])
    if (name !== undefined) all.names.add(name);
  await all.add("system", systemFacts, asItIs);
  for (const [name, answer] of Object.entries(order.answers)) await all.add(name, () => answer);
  if (existsSync("/run/systemd/system")) await all.add("units", unitStates, asItIs);
  if (order.coordinatorLog !== undefined || existsSync(COORDINATOR_UNIT))
    await addOwnLog(all, "coordinator", order.coordinatorLog);
  else all.missing.push({ part: "coordinatorLog", why: "no coordinator is set up here: run `rex diag` on its host" });
  const server = await addAgent(all, order);
  const sieve = await sieveFor(all, server);
  return {
    parts: Object.fromEntries(all.parts.map(({ name, show }) => [name, show(sieve)])),
    missing: all.missing.map(({ part, why }) => ({ part, why: sieve.text(why) })),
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
  const output = await outputOf({ file: "systemctl", args }, { timeoutMs: READ_TIMEOUT_MS });
  return output.split("\n\n").map((unit) => unit.trim().replaceAll("\n", ", "));
}

async function addOwnLog(all: Collection, of: "agent" | "coordinator", file: string | undefined): Promise<void> {
  const fromJournal = (): Promise<Line[]> =>
    journalOf(`--unit=interrex-${of}`).catch(() => {
      throw new Error(`the journal has none that this account may read: run it as root, or give --${of}-log`);
    });
  await all.add(`${of}Log`, async () => ownLog(await (file === undefined ? fromJournal() : tailOf(file))), showLog);
}

/** Collects the agent's parts. Its configuration is collected even if the agent would refuse to start with it. */
async function addAgent(all: Collection, { agentConfig, agentLog }: DiagOrder): Promise<ServerConfig | null> {
  const path = agentConfig ?? USUAL_CONFIG;
  if (agentConfig === undefined && agentLog === undefined && !existsSync(path)) {
    all.missing.push({ part: "agent", why: `there is no ${path} here: run \`rex diag\` on the members' hosts too` });
    return null;
  }
  await all.add("agentConfig", async () => agentKeys(await readFile(path, "utf8"), all.names));
  await addOwnLog(all, "agent", agentLog);
  const config = await all.read("agent", () => readConfig(path));
  const server = await all.read("server", () => readServerConfig(path));
  const answers = !server || (await all.read("dataDirectory", () => assertAnswers(server.data_directory))) === true;
  if (config) {
    all.names.add(config.state_directory);
    for (const [name, file] of Object.entries({ agentState: "state.json", peers: "peers.json" }))
      await all.add(name, async () => JSON.parse(await readFile(join(config.state_directory, file), "utf8")));
    const guardianLog = join(config.state_directory, "guardian.log");
    if (existsSync(guardianLog)) await all.add("guardianLog", async () => ownLog(await tailOf(guardianLog)), showLog);
    if (answers) await all.add("check", async () => (await agentChecks(config)).map(checkToJson));
  }
  if (server && answers) await addServer(all, server);
  return server ?? null;
}

/**
 * Parses `agent.toml`, and withholds the values that may be secret. Adds the names that the file contains to `names`.
 */
function agentKeys(text: string, names: Set<string>): unknown {
  const shown = (value: unknown, key: string): unknown => {
    if (typeof value === "object" && value !== null)
      return Object.fromEntries(Object.entries(value).map(([inner, each]) => [inner, shown(each, inner)]));
    if (typeof value !== "string") return value;
    if (!NAMING_KEY.test(key))
      return /^[a-z-]+$|^\d+ ?[a-z]*$/i.test(value) && !/command|token|pass|secret/.test(key) ? value : WITHHELD;
    const name = withoutPasswords(value.replace(/\/\/.*@/, "//"));
    names.add(name).add(URL.canParse(name) ? new URL(name).hostname : name);
    return name;
  };
  try {
    return shown(parseToml(text), "");
  } catch {
    // The parser's message quotes the faulty line, which may hold a secret.
    throw new Error("it is not valid TOML");
  }
}

async function addServer(all: Collection, server: ServerConfig): Promise<void> {
  const { engine, data_directory: data, state_directory: state = data } = server;
  for (const name of [data, server.user, PROGRAMS[engine]]) all.names.add(name);
  await all.add("serverVersion", async () => (await askServerProgram(server, "--version")).trim(), asItIs);
  await all.add("dataDisk", async () => {
    const { bsize, blocks, bavail, ffree } = await statfs(data);
    return { totalBytes: bsize * blocks, availableBytes: bsize * bavail, freeInodes: ffree };
  });
  const settings =
    (await all.add(
      "serverSettings",
      () => settingsOf(server),
      (value, sieve) => showSettings(server, value, sieve),
    )) ?? {};
  if (engine === "postgres") await all.add("pg_hba.conf", () => rulesOf(server, settings), asItIs);
  const given = server.log_file ?? join(state, `${engine}.log`);
  const isJournal = server.log_file === undefined && engine !== "postgres" && !existsSync(given);
  for (const path of new Set([...(isJournal ? [] : [given]), ...(await redirectedLogs(server, settings))])) {
    all.names.add(path);
    await all.add(`serverLog ${path}`, async () => serverLog(engine, await tailOf(newestIn(path))), showLog);
  }
  const identifier = `--identifier=${PROGRAMS[engine]}`;
  if (isJournal) await all.add("serverLog", async () => serverLog(engine, await journalOf(identifier)), showLog);
}

/** Returns the newest plain-text log in a directory, or `path` itself if it is not a directory. */
function newestIn(path: string): string {
  if (!statSync(path).isDirectory()) return path;
  const files = readdirSync(path).map((name) => join(path, name));
  const logs = files.filter((file) => !/\.(?:csv|json|gz)$/.test(file));
  return logs.toSorted((a, b) => statSync(a).mtimeMs - statSync(b).mtimeMs).at(-1) ?? path;
}

/**
 * Builds the redactor from the messages of Interrex and the server. If a server program cannot be read, the only effect
 * is that more text is withheld.
 */
async function sieveFor(all: Collection, server: ServerConfig | null): Promise<Sieve> {
  const errors = [...getSystemErrorMap().values()];
  const phrases = new Phrases(JSON.stringify([all.parts, all.missing]));
  for (const [, message] of errors) phrases.learn(message);
  const isCheckout = existsSync(join(ROOT, "shared"));
  for (const folder of isCheckout ? ["shared", "agent", "worker", "cli", "selfhost"] : ["dist"]) {
    const files = readdirSync(join(ROOT, folder), { recursive: true, encoding: "utf8" });
    for (const file of files.filter((name) => /\.(?:ts|c?js)$/.test(name)))
      await phrases.readSource(join(ROOT, folder, file));
  }
  for (const file of server ? messageFiles(server) : [])
    await all.read(`messages of ${file}`, () => phrases.readProgram(file), PROGRAM_TIMEOUT_MS);
  return new Sieve(phrases, [...all.names, ...errors.map(([code]) => code)]);
}
