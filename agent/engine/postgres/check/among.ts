/**
 * Compares this server with those of the other members. It asks as a replica does, because after a failover one of them
 * may be its primary, or its replica.
 */
import { NOT_LOWER_ON_STANDBYS } from "#shared/domain/standby-settings.ts";
import { connect } from "node:net";
import type { Endpoint } from "#shared/domain/messages.ts";
import type { EngineCheck } from "../../engine.ts";
import { failing, warning, well } from "../../finding.ts";
import { codeOf, ServerConnection, type ConnectionTarget } from "../connection/connection.ts";
import { Deadline, within } from "../../../deadline.ts";
import type { PostgresOptions } from "../options.ts";
import type { ServerFacts } from "./facts.ts";
import { settingAtStart } from "./mend.ts";
import type { OtherMember } from "./others.ts";
import { remedyFor } from "./refusals.ts";
import { checkRewindSource } from "./rewind-source.ts";

const ASK_MS = 2_000;
/** Without these a replica does not copy its primary's logical slots. */
const FOR_SLOTS = ["sync_replication_slots", "hot_standby_feedback"];
const FIRST_TO_SYNCHRONISE_SLOTS = 17;

interface Met extends OtherMember {
  server: Endpoint;
  systemId: string;
  settings: Record<string, string>;
}

export interface Among {
  facts: ServerFacts;
  options: PostgresOptions;
  others: readonly OtherMember[];
  /** How another member's server is asked: as replicas stream. */
  targetOf: (server: Endpoint) => ConnectionTarget;
}

export async function amongChecks(among: Among): Promise<EngineCheck[]> {
  const { facts, options, others } = among;
  const unknown = others.filter(({ server }) => server === null).map(({ name }) => name);
  const known = others.filter((other): other is OtherMember & { server: Endpoint } => other.server !== null);
  const [reached, ...answers] = await Promise.all([
    checkReach(facts, options, known),
    ...known.map((other) => meet(other, among)),
  ]);
  const met = answers.filter((answer): answer is Met => "settings" in answer);
  const sources = options.rebuild?.kind === "rewind" ? met : [];
  const rewinds = sources.map(({ name, server }) => checkRewindSource(name, entered(among.targetOf(server), options)));
  return [
    ...reached,
    ...answers.filter((answer): answer is EngineCheck => !("settings" in answer)),
    ...met.map((other) => checkKinship(other, facts)),
    ...(await Promise.all(rewinds)),
    ...(met.length > 0 ? compare(met, facts) : []),
    ...(hasSurvivingSlots(facts) ? met.flatMap((other) => checkSlotCopies(other)) : []),
    ...(unknown.length > 0
      ? [well("other members", `${unknown.join(", ")}: not heard yet; check again when their agents run`)]
      : []),
  ];
}

/** Connects to a database, as pg_rewind does. */
function entered(target: ConnectionTarget, { database }: PostgresOptions): ConnectionTarget {
  const { replication: _, ...way } = target;
  return { ...way, database };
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
    const [system = {}] = await connection.askWithin("IDENTIFY_SYSTEM", deadline.remainingMs);
    const settings: Record<string, string> = {};
    const asked = ["server_version_num", ...NOT_LOWER_ON_STANDBYS, ...(hasSurvivingSlots(facts) ? FOR_SLOTS : [])];
    for (const name of asked) {
      const [row = {}] = await connection.askWithin(`SHOW ${name}`, deadline.remainingMs);
      settings[name] = String(Object.values(row)[0]);
    }
    return { ...other, systemId: String(system["systemid"]), settings };
  } catch (error) {
    const name = `streaming from ${other.name}`;
    const said = `${other.server.host}:${other.server.port}: ${error instanceof Error ? error.message : String(error)}`;
    const remedy = remedyFor(error, { ...target, member: other.name, passwordFile: options.passwordFile });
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

/** Whether this primary has logical slots that its replicas are to copy. */
function hasSurvivingSlots({ major, isInRecovery, slots }: ServerFacts): boolean {
  return major >= FIRST_TO_SYNCHRONISE_SLOTS && !isInRecovery && slots.some((slot) => slot.survivesFailover === true);
}

function checkSlotCopies({ name: member, settings }: Met): EngineCheck[] {
  const off = FOR_SLOTS.filter((name) => settings[name] === "off");
  if (off.length === 0) return [];
  const found = `${off.join(" and ")} off: it copies no logical slot, and their consumers lose their place when it is promoted`;
  const remedy = `on ${member}: ${off.map((name) => `ALTER SYSTEM SET ${name} = 'on';`).join(" ")} SELECT pg_reload_conf();`;
  return [warning(`logical slots on ${member}`, found, remedy)];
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
