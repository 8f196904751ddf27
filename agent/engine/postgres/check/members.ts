/**
 * Compares this server with the other members' servers. It connects to them as a replica would, because after a
 * failover any of them may be its primary or its replica.
 */
import { once } from "node:events";
import { connect, isIP } from "node:net";
import { homedir } from "node:os";
import { NOT_LOWER_ON_STANDBYS } from "#shared/domain/engines.ts";
import { OTHER_MEMBER_DOWN_CODES } from "#shared/domain/host-check.ts";
import type { Endpoint } from "#shared/domain/messages.ts";
import { Deadline, withTimeout } from "../../../os/deadline.ts";
import { retry } from "../../../os/wait.ts";
import type { OtherMember, ClusterContext } from "../../engine.ts";
import {
  causedBy,
  withSubject,
  failing,
  getErrorMessage,
  type Requirement,
  type CheckFinding,
  warning,
  passing,
} from "../../requirements.ts";
import { getErrorCode, ServerConnection, type ConnectionTarget } from "../connection/connection.ts";
import { parseConninfoEndpoint, getOperatorConninfoParams } from "../connection/conninfo.ts";
import type { PostgresOptions } from "../options.ts";
import {
  MEMBER_TIMEOUT_MS,
  type ReachedMember,
  type OtherServers,
  READERS_SQL,
  type CheckedServer,
  type CheckedServerFacts,
} from "./facts.ts";
import { explainLoginError, setWithRestart } from "./remedies.ts";
import { SLOT_SYNC_SETTINGS, listFailoverSlots } from "./slot-copies.ts";
import { remoteTarget } from "../server/targets.ts";
import { isLoopbackAddress } from "../../../os/networks.ts";

const TOO_MANY_CONNECTIONS = "53300";
const RETRY_MS = 100;

export const MEMBER_REQUIREMENTS: Requirement<CheckedServer>[] = [
  {
    code: "server-reachable",
    line: "reached by the others",
    must: "the server answers at the address that the other members are given",
    async evaluate({ settings, options: { listenHost: host, port }, others }) {
      if (others.length === 0) return [];
      const remote = others.find(({ server }) => server && !isLoopbackAddress(server.host));
      if (isLoopbackAddress(host) && remote) {
        const found = `server.host is "${host}", a loopback address: ${remote.name} would connect to itself instead of this host`;
        return failing(found, "set server.host to this host's own address");
      }
      const socket = connect({ host, port });
      let isResolved = isIP(host) !== 0;
      socket.once("lookup", (error) => (isResolved = !error));
      try {
        await withTimeout(once(socket, "connect"), MEMBER_TIMEOUT_MS, `${host}:${port}`);
        return passing(`${host}:${port} accepts connections`);
      } catch (error) {
        if (!isResolved)
          return warning(
            `the name ${host} cannot be resolved here`,
            "repair this host's name service, or correct server.host",
          );
        const found = `nobody answers at ${host}:${port} (${getErrorCode(error) || "no answer in time"})`;
        const listens = (settings["listen_addresses"] ?? "").split(",").map((each) => each.trim());
        if (listens.every((each) => each === "" || isLoopbackAddress(each)))
          return failing(
            `${found}: listen_addresses is '${listens.join(", ")}'`,
            setWithRestart("listen_addresses", "*"),
          );
        // This is only a warning, because in some networks a host cannot reach its own external address.
        const remedy = "see that server.host is where the others reach it, and that no firewall is between";
        return causedBy(error, warning(found, remedy));
      } finally {
        socket.destroy();
      }
    },
  },
  {
    code: "streaming-from",
    line: "streaming from *",
    must: "each other member is a copy of the same cluster and major version, and would let this server stream",
    sameAs: ["replication-refused"],
    warningSameAs: OTHER_MEMBER_DOWN_CODES,
    async evaluate(server) {
      const { reached, unreached } = await server.responses;
      return [...unreached, ...reached.map((other) => withSubject(other.name, checkSameCluster(other, server)))];
    },
  },
  {
    code: "standby-limits",
    line: "* among members",
    must: `no other member has more of ${NOT_LOWER_ON_STANDBYS.map((name) => `\`${name}\``).join(", ")}`,
    sameAs: ["members-differ"],
    async evaluate({ responses, settings, isInRecovery }) {
      const { reached } = await responses;
      const lower = NOT_LOWER_ON_STANDBYS.flatMap((name) => {
        const higher = reached.filter((other) => Number(other.settings[name]) > Number(settings[name]));
        const [highest] = higher.toSorted((a, b) => Number(b.settings[name]) - Number(a.settings[name]));
        if (!highest) return [];
        const value = highest.settings[name] ?? "";
        const [found, remedy] = [`${settings[name]} here, ${value} on ${highest.name}`, setWithRestart(name, value)];
        return isInRecovery && higher.some(({ role }) => role === "primary")
          ? withSubject(name, failing(`${found}, the primary: a replica with a lower value stops replaying`, remedy))
          : withSubject(name, warning(`${found}: as its replica this server would stop replaying`, remedy));
      });
      if (lower.length > 0 || reached.length === 0) return lower;
      return withSubject("settings", passing(`not less than on ${reached.map(({ name }) => name).join(", ")}`));
    },
  },
  {
    code: "members-known",
    line: "other members",
    must: "each member's agent has reported once, so that it can be compared. This line only informs",
    evaluate({ others }) {
      const unknown = others.filter(({ server }) => server === null).map(({ name }) => name);
      return unknown.length > 0
        ? passing(`${unknown.join(", ")}: no report yet; check again when their agents run`)
        : [];
    },
  },
];

function checkSameCluster({ target, systemId, settings }: ReachedMember, own: CheckedServerFacts): CheckFinding {
  const major = Math.floor(Number(settings["server_version_num"]) / 10_000);
  if (major !== own.major)
    return failing(`it is PostgreSQL ${major}, and this server ${own.major}`, "upgrade the older one");
  if (systemId === own.systemId) return passing(`${target.host}:${target.port} would let this server stream`);
  const found = `it is another cluster (system identifier ${systemId}, here ${own.systemId})`;
  return failing(found, "make one of them a copy of the other, with pg_basebackup");
}

/**
 * Starts querying the other members' servers, and returns without waiting. All members use the same replication role.
 */
export function queryOtherServers(
  facts: CheckedServerFacts,
  options: PostgresOptions,
  among: ClusterContext | null,
): OtherServers {
  const { dataDirectory, runAs } = options;
  const conninfo = getOperatorConninfoParams(dataDirectory, facts.settings["primary_conninfo"] ?? "");
  const settingNames = [
    "server_version_num",
    ...NOT_LOWER_ON_STANDBYS,
    ...(listFailoverSlots(facts).length > 0 ? SLOT_SYNC_SETTINGS : []),
  ];
  const queryMember = async ({ name, role }: OtherMember, server: Endpoint): Promise<ReachedMember | CheckFinding> => {
    const home = runAs === null ? homedir() : (runAs.home ?? null);
    const target = remoteTarget(server, options, { words: conninfo, purpose: "check", home });
    const stream = { ...target, database: "replication", replication: "true" } as const;
    try {
      const identity = await identify(stream, settingNames);
      return {
        name,
        role,
        target,
        ...identity,
        databaseLogin: options.rebuild?.kind === "clone" ? null : await tryDatabaseLogin(target),
      };
    } catch (error) {
      const verdict = explainLoginError(error, { ...stream, member: name }, options);
      return withSubject(name, { ...verdict, found: `${server.host}:${server.port}: ${getErrorMessage(error)}` });
    }
  };
  const others = listMembersToQuery(facts, among);
  const responses = Promise.all(
    others.flatMap((other) => (other.server ? [queryMember(other, other.server)] : [])),
  ).then((all) => ({
    reached: all.filter((each) => "target" in each),
    unreached: all.filter((each) => "level" in each),
  }));
  return { others, responses, replicationUser: conninfo.get("user") ?? options.replicationUser };
}

/**
 * Lists the members to query. If no other agent has reported yet, a replica still knows its primary from
 * `primary_conninfo`.
 */
function listMembersToQuery(
  { settings, isInRecovery }: CheckedServerFacts,
  among: ClusterContext | null,
): OtherMember[] {
  const others = among?.others ?? [];
  const server = isInRecovery ? parseConninfoEndpoint(settings["primary_conninfo"] ?? "") : null;
  if (server === null || others.some((other) => other.server !== null)) return others;
  const { name } = others.find(({ role }) => role === "primary") ?? { name: "its primary" };
  return [{ name, role: "primary", server }, ...others.filter((other) => other.name !== name)];
}

async function identify(
  stream: ConnectionTarget,
  names: string[],
): Promise<Pick<ReachedMember, "systemId" | "settings">> {
  const [connection, deadline] = [new ServerConnection(stream), new Deadline(MEMBER_TIMEOUT_MS)];
  const queryRow = async (sql: string) => (await connection.queryWithin(sql, deadline.remainingMs))[0] ?? {};
  // All members may run their checks at once, which can use up a server's WAL senders for a moment.
  const isFull = (error: unknown) =>
    getErrorCode(error) === TOO_MANY_CONNECTIONS && deadline.remainingMs >= MEMBER_TIMEOUT_MS / 2;
  try {
    const system = await retry({ everyMs: RETRY_MS }, () => queryRow("IDENTIFY_SYSTEM"), isFull);
    const settings: Record<string, string> = {};
    for (const name of names) settings[name] = String(Object.values(await queryRow(`SHOW ${name}`))[0]);
    return { systemId: String(system["systemid"]), settings };
  } finally {
    connection.discard();
  }
}

function tryDatabaseLogin(target: ConnectionTarget): Promise<ReachedMember["databaseLogin"]> {
  return new ServerConnection(target).queryOnce(READERS_SQL, MEMBER_TIMEOUT_MS).then(
    ([row]) => ({ readers: (row?.["readers"] ?? {}) as CheckedServerFacts["readers"] }),
    (error: unknown) => ({ error }),
  );
}
