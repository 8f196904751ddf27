/** PostgreSQL's table of requirements, and how `rex agent --check` gathers the facts for it. The check changes nothing. */
import { checksOf, UNFOUNDED } from "../../conditions.ts";
import type { Surroundings } from "../../engine.ts";
import { failing, judge, lineOf, well, type EngineCheck } from "../../requirements.ts";
import { OF_SETTINGS, POSTGRES_CONDITIONS } from "../conditions.ts";
import { ServerConnection, type ConnectionTarget } from "../connection/connection.ts";
import type { PostgresOptions } from "../options.ts";
import { Probe } from "../probe/probe.ts";
import { isWithoutData } from "../rebuild/clone.ts";
import { TLS } from "./accounts.ts";
import { ARCHIVE, ARCHIVE_SETTINGS, archiveSettingsInFiles } from "./archive.ts";
import { askFacts, type Server, type ServerFacts } from "./facts.ts";
import { HOST } from "./host.ts";
import { LOGINS } from "./logins.ts";
import { MANAGERS_LIBRARY, OTHER_MANAGER } from "./managers.ts";
import { MEMBERS, meetOthers } from "./members.ts";
import { REBUILD, REWIND_SOURCES } from "./rebuild.ts";
import { SETTINGS } from "./settings.ts";
import { SLOT_COPIES } from "./slot-copies.ts";
import { SLOTS } from "./slots.ts";
import { SERVER_ANSWERS, unanswered } from "./unanswered.ts";
import { UNITS } from "./units.ts";
import { SERVER_FUNCTIONS } from "./version.ts";

const PROBE_MS = 3_000;

const OF_HOST = [...HOST, OTHER_MANAGER, ...UNITS];
const OF_SERVER = [
  SERVER_FUNCTIONS,
  ...SETTINGS,
  MANAGERS_LIBRARY,
  ...REBUILD,
  ...ARCHIVE,
  ...SLOTS,
  ...TLS,
  ...LOGINS,
];
const OF_MEMBERS = [...MEMBERS, ...REWIND_SOURCES, ...SLOT_COPIES];

/**
 * The requirements, grouped by the source of the facts that they need. The conditions in `../conditions.ts` are checked
 * as well.
 */
export const POSTGRES_REQUIREMENTS = {
  "The host and the server's files": OF_HOST,
  "The running server, or else its files": ARCHIVE_SETTINGS,
  "The running server": [SERVER_ANSWERS, ...OF_SERVER],
  "The other members' servers": OF_MEMBERS,
};

/**
 * Checks the host and, unless the data directory is empty, the running server. `among` resolves to the rest of the
 * dataservice, or to null if that is unknown. Spec: FOUND-5
 */
export async function checkServer(
  options: PostgresOptions,
  target: ConnectionTarget,
  among: Promise<Surroundings | null> = Promise.resolve(null),
): Promise<EngineCheck[]> {
  const running = isWithoutData(options.dataDirectory) ? [] : checkRunning(options, target, among);
  return (await Promise.all([judge(OF_HOST, options, failing), running])).flat();
}

async function checkRunning(
  options: PostgresOptions,
  target: ConnectionTarget,
  surroundings: Promise<Surroundings | null>,
): Promise<EngineCheck[]> {
  const connection = new ServerConnection(target);
  let facts: ServerFacts;
  try {
    facts = await askFacts(connection).finally(() => connection.discard());
  } catch (error) {
    const settings = archiveSettingsInFiles(options);
    return [await unanswered(error, options), ...(await judge(ARCHIVE_SETTINGS, { options, settings }))];
  }
  const among = await surroundings;
  const server: Server = { ...facts, options, among, ...meetOthers(facts, options, among) };
  return [
    lineOf(SERVER_ANSWERS, well("over its Unix socket")),
    ...(await judge<Server>([...ARCHIVE_SETTINGS, ...OF_SERVER, ...OF_MEMBERS], server)),
    ...(await checkConditions(server, target)),
  ];
}

/**
 * Checks the conditions of the guarantees. The running agent's orders are unknown here, so the agent itself reports the
 * conditions that depend on them.
 */
async function checkConditions(server: Server, target: ConnectionTarget): Promise<EngineCheck[]> {
  const { dataDirectory, applicationName: member } = server.options;
  const members = server.among?.others.map(({ name }) => name) ?? [];
  const orders = { ...UNFOUNDED, sync: server.among?.durability === "sync" ? { version: 0, k: 1, members } : null };
  const probe = new Probe({ dataDirectory, target, timeoutMs: PROBE_MS, onLost: () => {} });
  probe.strangers.know(members);
  await probe.observe();
  probe.close();
  const { everyProbe, periodic } = POSTGRES_CONDITIONS;
  const probed = [...everyProbe, ...periodic].filter((row) => !OF_SETTINGS.some(({ code }) => code === row.code));
  return [
    ...checksOf(OF_SETTINGS, { dataDirectory, isInRecovery: server.isInRecovery, loaded: server }, orders),
    // If the server did not answer the probe, other checks report why.
    ...(probe.facts ? checksOf(probed, { ...probe.facts, member }, orders) : []),
  ];
}
