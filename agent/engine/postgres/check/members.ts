/**
 * Compares this server with the other members' servers. It connects to them as a replica would, because after a
 * failover any of them may be its primary or its replica.
 */
import { once } from "node:events";
import { connect, isIP } from "node:net";
import { homedir } from "node:os";
import { NOT_LOWER_ON_STANDBYS } from "#shared/domain/engines.ts";
import { OTHER_DOWN } from "#shared/domain/host-check.ts";
import type { Endpoint } from "#shared/domain/messages.ts";
import { Deadline, within } from "../../../os/deadline.ts";
import { retry } from "../../../os/wait.ts";
import type { OtherMember, Surroundings } from "../../engine.ts";
import { about, failing, messageOf, type Requirement, type Verdict, warning, well } from "../../requirements.ts";
import { codeOf, ServerConnection, type ConnectionTarget } from "../connection/connection.ts";
import { endpointOfConninfo, operatorsOptions } from "../connection/conninfo.ts";
import type { PostgresOptions } from "../options.ts";
import { ASK_MS, type Met, type Others, READERS_SQL, type Server, type ServerFacts } from "./facts.ts";
import { refused, settingAtStart } from "./remedies.ts";
import { FOR_SLOTS, survivingSlots } from "./slot-copies.ts";
import { remoteTarget } from "../server/targets.ts";
import { isInner } from "../../../os/networks.ts";

const TOO_MANY_CONNECTIONS = "53300";
const RETRY_MS = 100;

export const MEMBERS: Requirement<Server>[] = [
  {
    code: "server-reachable",
    line: "reached by the others",
    must: "the server answers at the address that the other members are given",
    async judge({ settings, options: { listenHost: host, port }, others }) {
      if (others.length === 0) return [];
      const far = others.find(({ server }) => server && !isInner(server.host));
      if (isInner(host) && far) {
        const found = `server.host is "${host}", a loopback address: ${far.name} would connect to itself instead of this host`;
        return failing(found, "set server.host to this host's own address");
      }
      const socket = connect({ host, port });
      let isResolved = isIP(host) !== 0;
      socket.once("lookup", (error) => (isResolved = !error));
      try {
        await within(once(socket, "connect"), ASK_MS, `${host}:${port}`);
        return well(`${host}:${port} accepts connections`);
      } catch (error) {
        if (!isResolved)
          return warning(
            `the name ${host} cannot be resolved here`,
            "repair this host's name service, or correct server.host",
          );
        const found = `nobody answers at ${host}:${port} (${codeOf(error) || "no answer in time"})`;
        const listens = (settings["listen_addresses"] ?? "").split(",").map((each) => each.trim());
        if (listens.every((each) => each === "" || isInner(each)))
          return failing(
            `${found}: listen_addresses is '${listens.join(", ")}'`,
            settingAtStart("listen_addresses", "*"),
          );
        // This is only a warning, because in some networks a host cannot reach its own external address.
        return warning(found, "see that server.host is where the others reach it, and that no firewall is between");
      } finally {
        socket.destroy();
      }
    },
  },
  {
    code: "streaming-from",
    line: "streaming from *",
    must: "each other member is a copy of the same cluster and major version, and would let this server stream",
    warningSameAs: OTHER_DOWN,
    async judge(server) {
      const { met, unmet } = await server.answers;
      return [...unmet, ...met.map((other) => about(other.name, judgeKinship(other, server)))];
    },
  },
  {
    code: "standby-limits",
    line: "* among members",
    must: `no other member has more of ${NOT_LOWER_ON_STANDBYS.map((name) => `\`${name}\``).join(", ")}`,
    sameAs: ["members-differ"],
    async judge({ answers, settings, isInRecovery }) {
      const { met } = await answers;
      const lower = NOT_LOWER_ON_STANDBYS.flatMap((name) => {
        const more = met.filter((other) => Number(other.settings[name]) > Number(settings[name]));
        const [most] = more.toSorted((a, b) => Number(b.settings[name]) - Number(a.settings[name]));
        if (!most) return [];
        const value = most.settings[name] ?? "";
        const [found, remedy] = [`${settings[name]} here, ${value} on ${most.name}`, settingAtStart(name, value)];
        return isInRecovery && more.some(({ role }) => role === "primary")
          ? about(name, failing(`${found}, the primary: a replica with a lower value stops replaying`, remedy))
          : about(name, warning(`${found}: as its replica this server would stop replaying`, remedy));
      });
      if (lower.length > 0 || met.length === 0) return lower;
      return about("settings", well(`not less than on ${met.map(({ name }) => name).join(", ")}`));
    },
  },
  {
    code: "members-known",
    line: "other members",
    must: "each member's agent has reported once, so that it can be compared. This line only informs",
    judge({ others }) {
      const unknown = others.filter(({ server }) => server === null).map(({ name }) => name);
      return unknown.length > 0 ? well(`${unknown.join(", ")}: no report yet; check again when their agents run`) : [];
    },
  },
];

function judgeKinship({ target, systemId, settings }: Met, own: ServerFacts): Verdict {
  const major = Math.floor(Number(settings["server_version_num"]) / 10_000);
  if (major !== own.major)
    return failing(`it is PostgreSQL ${major}, and this server ${own.major}`, "upgrade the older one");
  if (systemId === own.systemId) return well(`${target.host}:${target.port} would let this server stream`);
  const found = `it is another cluster (system identifier ${systemId}, here ${own.systemId})`;
  return failing(found, "make one of them a copy of the other, with pg_basebackup");
}

/**
 * Starts querying the other members' servers, and returns without waiting. All members use the same replication role.
 */
export function meetOthers(facts: ServerFacts, options: PostgresOptions, among: Surroundings | null): Others {
  const { dataDirectory, runAs } = options;
  const conninfo = operatorsOptions(dataDirectory, facts.settings["primary_conninfo"] ?? "");
  const asked = [
    "server_version_num",
    ...NOT_LOWER_ON_STANDBYS,
    ...(survivingSlots(facts).length > 0 ? FOR_SLOTS : []),
  ];
  const meet = async ({ name, role }: OtherMember, server: Endpoint): Promise<Met | Verdict> => {
    const home = runAs === null ? homedir() : (runAs.home ?? null);
    const target = remoteTarget(server, options, { words: conninfo, purpose: "check", home });
    const stream = { ...target, database: "replication", replication: "true" } as const;
    try {
      const said = await identify(stream, asked);
      return { name, role, target, ...said, entry: options.rebuild?.kind === "clone" ? null : await enter(target) };
    } catch (error) {
      const verdict = refused(error, { ...stream, member: name }, options);
      return about(name, { ...verdict, found: `${server.host}:${server.port}: ${messageOf(error)}` });
    }
  };
  const others = membersFor(facts, among);
  const answers = Promise.all(others.flatMap((other) => (other.server ? [meet(other, other.server)] : []))).then(
    (all) => ({ met: all.filter((each) => "target" in each), unmet: all.filter((each) => "level" in each) }),
  );
  return { others, answers, replicationUser: conninfo.get("user") ?? options.replicationUser };
}

/**
 * Lists the members to query. If no other agent has reported yet, a replica still knows its primary from
 * `primary_conninfo`.
 */
function membersFor({ settings, isInRecovery }: ServerFacts, among: Surroundings | null): OtherMember[] {
  const others = among?.others ?? [];
  const server = isInRecovery ? endpointOfConninfo(settings["primary_conninfo"] ?? "") : null;
  if (server === null || others.some((other) => other.server !== null)) return others;
  const { name } = others.find(({ role }) => role === "primary") ?? { name: "its primary" };
  return [{ name, role: "primary", server }, ...others.filter((other) => other.name !== name)];
}

async function identify(stream: ConnectionTarget, names: string[]): Promise<Pick<Met, "systemId" | "settings">> {
  const [connection, deadline] = [new ServerConnection(stream), new Deadline(ASK_MS)];
  const ask = async (sql: string) => (await connection.askWithin(sql, deadline.remainingMs))[0] ?? {};
  // All members may run their checks at once, which can use up a server's WAL senders for a moment.
  const isFull = (error: unknown) => codeOf(error) === TOO_MANY_CONNECTIONS && deadline.remainingMs >= ASK_MS / 2;
  try {
    const system = await retry({ everyMs: RETRY_MS }, () => ask("IDENTIFY_SYSTEM"), isFull);
    const settings: Record<string, string> = {};
    for (const name of names) settings[name] = String(Object.values(await ask(`SHOW ${name}`))[0]);
    return { systemId: String(system["systemid"]), settings };
  } finally {
    connection.discard();
  }
}

function enter(target: ConnectionTarget): Promise<Met["entry"]> {
  return new ServerConnection(target).askOnce(READERS_SQL, ASK_MS).then(
    ([row]) => ({ readers: (row?.["readers"] ?? {}) as ServerFacts["readers"] }),
    (error: unknown) => ({ error }),
  );
}
