/**
 * Compares this server with those of the other members. It asks as a replica does, because after a failover one of them
 * may be its primary, or its replica.
 */
import { connect } from "node:net";
import { NOT_LOWER_ON_STANDBYS } from "#shared/domain/engines.ts";
import type { Endpoint } from "#shared/domain/messages.ts";
import type { EngineCheck, OtherMember } from "../../engine.ts";
import { failing, warning, well } from "../../check-result.ts";
import { codeOf, ServerConnection, type ConnectionTarget, type Row } from "../connection/connection.ts";
import { Deadline, within } from "../../../os/deadline.ts";
import type { PostgresOptions } from "../options.ts";
import type { ServerFacts } from "./facts.ts";
import { settingAtStart, remedyFor } from "./remedies.ts";
import { rewindSourceChecks } from "./rewind-source.ts";
import { checkCopies, copyingChecks, FOR_SLOTS, survivingSlots } from "./slot-copies.ts";
import { retry } from "../../../os/wait.ts";

const ASK_MS = 2_000;
const TOO_MANY_CONNECTIONS = "53300";
const RETRY_MS = 100;

interface Met extends OtherMember {
  server: Endpoint;
  systemId: string;
  settings: Record<string, string>;
}

export interface Among {
  facts: ServerFacts;
  options: PostgresOptions;
  others: readonly OtherMember[];
  /** The role that this server streams with. */
  user: string;
  /** How another member's server is asked: as replicas stream. */
  targetOf: (server: Endpoint) => ConnectionTarget;
}

export async function amongChecks(among: Among): Promise<EngineCheck[]> {
  const { facts, options, others, user } = among;
  const unknown = others.filter(({ server }) => server === null).map(({ name }) => name);
  const known = others.filter((other): other is OtherMember & { server: Endpoint } => other.server !== null);
  const [reached, ...answers] = await Promise.all([
    others.length > 0 ? checkReach(facts, options, known) : [],
    ...known.map((other) => meet(other, among)),
  ]);
  const met = answers.filter((answer): answer is Met => "settings" in answer);
  const sources = met.map((other) => entered(other, among));
  const inDatabases = await Promise.all([
    rewindSourceChecks({ sources, user, readers: facts.readers }, options),
    ...(survivingSlots(facts).length > 0 ? sources.map((replica) => checkCopies(replica, facts, options)) : []),
    ...sources.filter(({ role }) => role === "primary").map((primary) => copyingChecks(primary, facts, options)),
  ]);
  return [
    ...reached,
    ...answers.filter((answer): answer is EngineCheck => !("settings" in answer)),
    ...met.map((other) => checkKinship(other, facts)),
    ...inDatabases.flat(),
    ...(met.length > 0 ? compare(met, facts) : []),
    ...(unknown.length > 0
      ? [well("other members", `${unknown.join(", ")}: no report yet; check again when their agents run`)]
      : []),
  ];
}

/** Connects to a database, as pg_rewind and the worker that copies slots do. */
function entered(other: Met, { targetOf, options: { database } }: Among): Met & { target: ConnectionTarget } {
  const { replication: _, ...way } = targetOf(other.server);
  return { ...other, target: { ...way, database } };
}

/** The checks of all members may come at once, and take a server's last WAL senders for a moment. */
function identify(connection: ServerConnection, deadline: Deadline): Promise<Row[]> {
  const isFull = (error: unknown) => codeOf(error) === TOO_MANY_CONNECTIONS && deadline.remainingMs >= ASK_MS / 2;
  return retry({ everyMs: RETRY_MS }, () => connection.askWithin("IDENTIFY_SYSTEM", deadline.remainingMs), isFull);
}

/** What another server says, or the line that says why it does not answer. */
async function meet(
  other: OtherMember & { server: Endpoint },
  { facts, options, targetOf }: Among,
): Promise<Met | EngineCheck> {
  const target = targetOf(other.server);
  const connection = new ServerConnection(target);
  const deadline = new Deadline(ASK_MS);
  try {
    const [system = {}] = await identify(connection, deadline);
    const settings: Record<string, string> = {};
    const asked = [
      "server_version_num",
      ...NOT_LOWER_ON_STANDBYS,
      ...(survivingSlots(facts).length > 0 ? FOR_SLOTS : []),
    ];
    for (const name of asked) {
      const [row = {}] = await connection.askWithin(`SHOW ${name}`, deadline.remainingMs);
      settings[name] = String(Object.values(row)[0]);
    }
    return { ...other, systemId: String(system["systemid"]), settings };
  } catch (error) {
    const name = `streaming from ${other.name}`;
    const said = `${other.server.host}:${other.server.port}: ${error instanceof Error ? error.message : String(error)}`;
    const remedy = remedyFor(error, { ...target, member: other.name }, options);
    // A server that is merely down does not show whether it would let this one in.
    return remedy.isRefusal ? failing(name, said, remedy.text) : warning(name, said, remedy.text);
  } finally {
    connection.discard();
  }
}

function checkKinship({ name: member, server, systemId, settings }: Met, facts: ServerFacts): EngineCheck {
  const name = `streaming from ${member}`;
  const major = Math.floor(Number(settings["server_version_num"]) / 10_000);
  if (major !== facts.major) {
    return failing(name, `it is PostgreSQL ${major}, and this server ${facts.major}`, "upgrade the older one");
  }
  if (systemId !== facts.systemId) {
    const found = `it is another cluster (system identifier ${systemId}, here ${facts.systemId})`;
    return failing(name, found, "make one of them a copy of the other, with pg_basebackup");
  }
  return well(name, `${server.host}:${server.port} would let this server stream`);
}

function compare(met: readonly Met[], { settings, isInRecovery }: ServerFacts): EngineCheck[] {
  const differing = NOT_LOWER_ON_STANDBYS.flatMap((name) => {
    const own = Number(settings[name]);
    const more = met.filter((other) => Number(other.settings[name]) > own);
    const [most] = more.toSorted((a, b) => Number(b.settings[name]) - Number(a.settings[name]));
    if (!most) return [];
    const value = most.settings[name] ?? "";
    const found = `${own} here, ${value} on ${most.name}`;
    const remedy = settingAtStart(name, value);
    return isInRecovery && more.some(({ role }) => role === "primary")
      ? [failing(`${name} among members`, `${found}, the primary: a replica with less stops replaying`, remedy)]
      : [warning(`${name} among members`, `${found}: as its replica this server would stop replaying`, remedy)];
  });
  if (differing.length > 0) return differing;
  return [well("settings among members", `not less than on ${met.map(({ name }) => name).join(", ")}`)];
}

/** Whether this server answers at the address that the other members are given. */
async function checkReach(
  { settings }: ServerFacts,
  { listenHost: host, port }: PostgresOptions,
  others: readonly { name: string; server: Endpoint }[],
): Promise<EngineCheck[]> {
  const name = "reached by the others";
  const far = others.find(({ server }) => !isLoopback(server.host));
  if (isLoopback(host) && far) {
    return [
      failing(
        name,
        `server.host is "${host}", a loopback address: ${far.name} would connect to itself instead of this host`,
        "set server.host to this host's own address",
      ),
    ];
  }
  try {
    await within(reach(host, port), ASK_MS, `${host}:${port}`);
    return [well(name, `${host}:${port} accepts connections`)];
  } catch (error) {
    const found = `nobody answers at ${host}:${port} (${codeOf(error) || "no answer in time"})`;
    const listens = (settings["listen_addresses"] ?? "").split(",").map((each) => each.trim());
    if (listens.every((each) => each === "" || isLoopback(each))) {
      const heard = `listen_addresses is '${listens.join(", ")}'`;
      return [failing(name, `${found}: ${heard}`, settingAtStart("listen_addresses", "*"))];
    }
    // In some networks a host cannot reach its own outer address.
    return [warning(name, found, "see that server.host is where the others reach it, and that no firewall is between")];
  }
}

function isLoopback(host: string): boolean {
  return host === "localhost" || host === "::1" || host.startsWith("127.");
}

async function reach(host: string, port: number): Promise<void> {
  const socket = connect({ host, port });
  try {
    await new Promise<void>((resolve, reject) => {
      socket.once("connect", resolve);
      socket.once("error", reject);
    });
  } finally {
    socket.destroy();
  }
}
