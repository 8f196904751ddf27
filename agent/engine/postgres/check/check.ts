/** PostgreSQL's table of requirements, and how `rex agent --check` gathers the facts for it. The check changes nothing. */
import { evaluateConditions, BEFORE_BOOTSTRAP } from "../../conditions.ts";
import type { ClusterContext } from "../../engine.ts";
import { failing, evaluateRequirements, toEngineCheck, passing, type EngineCheck } from "../../requirements.ts";
import { SETTINGS_CONDITIONS, POSTGRES_CONDITIONS } from "../conditions.ts";
import { ServerConnection, type ConnectionTarget } from "../connection/connection.ts";
import type { PostgresOptions } from "../options.ts";
import { Probe } from "../probe/probe.ts";
import { isWithoutData } from "../rebuild/clone.ts";
import { TLS_REQUIREMENTS } from "./accounts.ts";
import { ARCHIVE_REQUIREMENTS, ARCHIVE_SETTING_REQUIREMENTS, readArchiveSettings } from "./archive.ts";
import { queryServerFacts, type CheckedServer, type CheckedServerFacts } from "./facts.ts";
import { POSTGRES_HOST_REQUIREMENTS } from "./host.ts";
import { LOGIN_REQUIREMENTS } from "./logins.ts";
import { MANAGERS_LIBRARY, OTHER_MANAGER } from "./managers.ts";
import { MEMBER_REQUIREMENTS, queryOtherServers } from "./members.ts";
import { REBUILD_REQUIREMENTS, REWIND_SOURCE_REQUIREMENTS } from "./rebuild.ts";
import { SETTING_REQUIREMENTS } from "./settings.ts";
import { SLOT_COPY_REQUIREMENTS } from "./slot-copies.ts";
import { SLOT_REQUIREMENTS } from "./slots.ts";
import { SERVER_ANSWERS, explainConnectionError } from "./connection-error.ts";
import { UNIT_REQUIREMENTS } from "./units.ts";
import { SERVER_FUNCTIONS } from "./version.ts";

const PROBE_TIMEOUT_MS = 3_000;

const ALL_HOST_REQUIREMENTS = [...POSTGRES_HOST_REQUIREMENTS, OTHER_MANAGER, ...UNIT_REQUIREMENTS];
const ALL_SERVER_REQUIREMENTS = [
  SERVER_FUNCTIONS,
  ...SETTING_REQUIREMENTS,
  MANAGERS_LIBRARY,
  ...REBUILD_REQUIREMENTS,
  ...ARCHIVE_REQUIREMENTS,
  ...SLOT_REQUIREMENTS,
  ...TLS_REQUIREMENTS,
  ...LOGIN_REQUIREMENTS,
];
const ALL_MEMBER_REQUIREMENTS = [...MEMBER_REQUIREMENTS, ...REWIND_SOURCE_REQUIREMENTS, ...SLOT_COPY_REQUIREMENTS];

/**
 * The requirements, grouped by the source of the facts that they need. The conditions in `../conditions.ts` are checked
 * as well.
 */
export const POSTGRES_REQUIREMENTS = {
  "The host and the server's files": ALL_HOST_REQUIREMENTS,
  "The running server, or else its files": ARCHIVE_SETTING_REQUIREMENTS,
  "The running server": [SERVER_ANSWERS, ...ALL_SERVER_REQUIREMENTS],
  "The other members' servers": ALL_MEMBER_REQUIREMENTS,
};

/**
 * Checks the host and, unless the data directory is empty, the running server. `among` resolves to information about
 * the dataservice and its other members, or to null if none is available. Spec: FOUND-5
 */
export async function checkServer(
  options: PostgresOptions,
  target: ConnectionTarget,
  among: Promise<ClusterContext | null> = Promise.resolve(null),
): Promise<EngineCheck[]> {
  const running = isWithoutData(options.dataDirectory) ? [] : checkRunning(options, target, among);
  return (await Promise.all([evaluateRequirements(ALL_HOST_REQUIREMENTS, options, failing), running])).flat();
}

async function checkRunning(
  options: PostgresOptions,
  target: ConnectionTarget,
  surroundings: Promise<ClusterContext | null>,
): Promise<EngineCheck[]> {
  const connection = new ServerConnection(target);
  let facts: CheckedServerFacts;
  try {
    facts = await queryServerFacts(connection).finally(() => connection.discard());
  } catch (error) {
    const settings = readArchiveSettings(options);
    return [
      await explainConnectionError(error, options),
      ...(await evaluateRequirements(ARCHIVE_SETTING_REQUIREMENTS, { options, settings })),
    ];
  }
  const among = await surroundings;
  const server: CheckedServer = { ...facts, options, among, ...queryOtherServers(facts, options, among) };
  return [
    toEngineCheck(SERVER_ANSWERS, passing("over its Unix socket")),
    ...(await evaluateRequirements<CheckedServer>(
      [...ARCHIVE_SETTING_REQUIREMENTS, ...ALL_SERVER_REQUIREMENTS, ...ALL_MEMBER_REQUIREMENTS],
      server,
    )),
    ...(await checkConditions(server, target)),
  ];
}

/**
 * Evaluates the conditions in `../conditions.ts`, on which the guarantees depend. This check does not know what the
 * coordinator has told the running agent to do. So conditions that depend on that are left to the agent to report.
 */
async function checkConditions(server: CheckedServer, target: ConnectionTarget): Promise<EngineCheck[]> {
  const { dataDirectory, applicationName: member } = server.options;
  const members = server.among?.others.map(({ name }) => name) ?? [];
  const desired = {
    ...BEFORE_BOOTSTRAP,
    sync: server.among?.durability === "sync" ? { version: 0, k: 1, members } : null,
  };
  const probe = new Probe({ dataDirectory, target, timeoutMs: PROBE_TIMEOUT_MS, onLost: () => {} });
  probe.foreignStandbys.addMembers(members);
  await probe.observe();
  probe.close();
  const { everyProbe, periodic } = POSTGRES_CONDITIONS;
  const probed = [...everyProbe, ...periodic].filter(
    (row) => !SETTINGS_CONDITIONS.some(({ code }) => code === row.code),
  );
  return [
    ...evaluateConditions(
      SETTINGS_CONDITIONS,
      { dataDirectory, isInRecovery: server.isInRecovery, loaded: server },
      desired,
    ),
    // If the server did not answer the probe, other checks report why.
    ...(probe.facts ? evaluateConditions(probed, { ...probe.facts, member }, desired) : []),
  ];
}
