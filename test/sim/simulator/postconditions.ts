/** What each postcondition of a command means for the simulated hosts and connectors. Spec: COMMAND-1 */
import { buildStreamName } from "#shared/domain/host-replacement.ts";
import type { HostChange } from "#shared/domain/host-change.ts";
import type { SettingsChange } from "#shared/domain/settings-change.ts";
import type { DurableState, OperatorRequest } from "#shared/core/cluster/state/state.ts";
import type { MemberState } from "#shared/core/member/state.ts";
import type { Postcondition } from "#shared/domain/commands.ts";
import { JOB_NOUNS, type JobRecord, type ListedJobKind } from "#shared/domain/jobs.ts";
import { isSameVersion, NO_CONFIG } from "#shared/domain/server-config.ts";
import { READ_AT_START } from "./server-config.ts";
import type { Host } from "./host.ts";
import { isPrefixOf, type Log } from "./log.ts";

/** A request that is no operation. */
export type Change =
  | HostChange
  | { kind: "settings"; change: SettingsChange }
  | { kind: `${"begin" | "cancel"}-${ListedJobKind}`; member: string };

/** A command at the moment at which it is accepted. */
export interface Typed {
  request: OperatorRequest | Change;
  atMs: number;
  force: boolean;
  hosts: readonly Host[];
  /** What the operator's screen showed before the command, and shows after it. */
  before: DurableState;
  after: DurableState;
  /** The log of the member that the question had named, when it was asked. */
  shown: Log | undefined;
}

export interface Claim {
  /** Completes "it is not so that". */
  what: string;
  holds: () => boolean;
  /** The hosts that can report that it no longer holds, and that excuse it by being named as unconfirmed. */
  of: readonly Host[];
  /** It is enough that it held once: the operation has gone on to other members since. */
  isPassing?: true;
  /** Until when it held before the command, if the coordinator may rely on a report from that time. */
  heldUntilMs?: number;
  /** Whether a later decision has replaced it. */
  isReplaced?: (now: DurableState) => boolean;
}

export const CLAIMS: Record<Postcondition, (typed: Typed) => Claim[]> = {
  "primary-open": ({ request, hosts, before }) => {
    // Before the bootstrap `failover` only names the first primary.
    if (before.phase.kind === "founding" && request.kind !== "adopt") return [];
    const { to = null, site } = request.kind === "switch" || request.kind === "failover" ? request : {};
    const named = hosts.filter(
      ({ name }) => (to ?? name) === name && (!site || before.identities[name]?.site === site),
    );
    return [{ what: `${to ?? site ?? "a member"} accepts writes`, holds: () => named.some(admitsWriters), of: named }];
  },
  "all-follow": ({ hosts }) =>
    hosts.flatMap((host) => [
      serves(host),
      { what: `${host.name} is managed`, holds: () => host.isManaged, of: [host] },
    ]),
  "primary-moved": ({ hosts, before: { phase } }) => {
    const old = hosts.find(({ name }) => "primary" in phase && name === phase.primary);
    const others = hosts.filter((host) => host !== old);
    const hasAll = (host: Host): boolean => old?.server.hasHandedAllTo(host.server) === true && isOpen(host);
    return [
      { what: `another member has all of ${old?.name}`, holds: () => others.some(hasAll), of: [], isPassing: true },
    ];
  },
  "transactions-spared": ({ request, hosts }) =>
    request.kind === "switch" && request.noKill
      ? hosts.map((host) => unchanged(`${host.name} has terminated nothing`, () => host.terminations))
      : [],
  "loss-as-accepted": ({ hosts, shown }) => {
    if (!shown) return [];
    const holds = (): boolean => hosts.some((host) => isOpen(host) && isPrefixOf(shown, host.server.log));
    return [{ what: "the primary has what the operator was shown", holds, of: [], isPassing: true }];
  },
  "members-serve": ({ hosts, before: { members, phase } }) =>
    hosts
      .filter(({ name }) => members[name]?.state === "failed" || members[name]?.state === "shunned")
      // Without a primary it opens the member that was welcomed, and no more.
      .filter(({ name }) => phase.kind !== "vacant" || phase.welcomed === name)
      .map((host) => Object.assign(serves(host), { isPassing: true as const })),
  "member-serves": (typed) => {
    const { request, before } = typed;
    // Before the bootstrap, and without a primary to replicate from, these only take an obstacle away.
    const isIdle =
      request.kind === "replicator-online" &&
      (before.phase.kind !== "reigning" || !before.phase.opened || before.phase.primary === request.member);
    return before.phase.kind === "founding" || isIdle ? [] : membersOf(typed).map(serves);
  },
  "no-clients": (typed) =>
    membersOf(typed).flatMap((host) => {
      const { phase } = typed.before;
      if (phase.kind === "reigning" && phase.primary === host.name)
        return [
          {
            what: `${host.name} accepts no writes`,
            holds: () => !host.server.accepts,
            of: [host],
            // It has resumed because the order reached no member, which is a documented limit. Spec: ALONE-11
            isReplaced: ({ identities }: DurableState) => identities[host.name]?.isStray === true,
          },
        ];
      return typed.hosts.map((router) => ({
        what: `the connector of ${router.name} sends no readers to ${host.name}`,
        holds: () => !router.agent?.isAlive || !router.agent.connector?.leadsReadersTo(host.name),
        of: [router],
        isReplaced: ({ members }: DurableState) =>
          typed.request.kind === "remove-member"
            ? host.name in members
            : typed.request.kind === "replace-member" && members[host.name]?.state === "online",
      }));
    }),
  "policy-known": ({ hosts, after, after: { policy, policyVersion } }) =>
    hosts.filter(hasReportedIn(after)).flatMap((host) => [
      {
        what: `${host.name} has stored ${policy}`,
        holds: () => host.disk.synced.policyVersion >= policyVersion,
        of: [host],
      },
      {
        what: `the port of ${host.name} stays open without its agent`,
        holds: () =>
          host.disk.synced.policy !== "maintenance" ||
          host.disk.synced.policyVersion !== policyVersion ||
          host.agent?.state?.phase.kind !== "open" ||
          !host.leaseFirewall.shutsBySelf,
        of: [host],
      },
    ]),
  "commits-wait-as-set": ({ request, hosts, before: { phase, watch } }) => {
    // While it is watched this only says what the adoption will bring.
    if (watch) return [];
    const k = request.kind === "set-durability" ? (request.sync?.k ?? 0) : 0;
    const primary = hosts.filter(({ name }) => "primary" in phase && name === phase.primary);
    return primary.map((host) => ({
      what: `commits wait for ${k}`,
      holds: () => host.server.syncNames.k === k,
      of: [],
      isReplaced: ({ syncPolicy, syncTold: { [host.name]: told }, durabilityChange }) =>
        // The command has ended, and the server uses the set to which `degrade` has lowered it.
        durabilityChange === null &&
        syncPolicy.onLoss === "degrade" &&
        told?.k === host.server.syncNames.k &&
        told.members.length < k,
    }));
  },
  "data-replaced": (typed) =>
    membersOf(typed).map((host) => changed(`${host.name} has new data`, () => host.disk.written.incarnation)),
  restarted: (typed) => membersOf(typed).map((host) => changed(`${host.name} was restarted`, () => host.server.life)),
  "config-in-force": ({ hosts, after: { config } }) => {
    const { document = NO_CONFIG, names = [] } = config?.change ?? {};
    return hosts.map((host) => ({
      what: `${host.name} runs with version ${document.number}`,
      holds: () =>
        isSameVersion(host.server.config.held, document) &&
        (!names.includes(READ_AT_START) || host.server.config.started === document.settings[READ_AT_START]),
      of: [host],
    }));
  },
  upgraded: ({ request, hosts }) =>
    hosts.flatMap((host) => {
      if (request.kind !== "upgrade" || request.check) return [];
      const holds = (): boolean => host.server.major === request.version && !host.server.isEmpty;
      return [{ what: `${host.name} has version ${request.version}`, holds, of: [] }];
    }),
  "receives-nothing": (typed) =>
    membersOf(typed).map((host) => ({
      what: `${host.name} receives nothing`,
      holds: () => host.server.conninfo === null,
      of: [host],
    })),
  "work-ended": ({ hosts, before: { plan } }) =>
    hosts
      .filter(({ name }) => name === (plan?.kind === "switch" ? plan.primary : plan?.member))
      .map((host) => ({ what: `${host.name} has ended its work`, holds: () => !isAtWork(host), of: [host] })),
  "coordinator-obeyed": ({ hosts, force, before: { phase }, after: { installation } }) =>
    hosts
      .filter(({ name }) => !force && phase.kind === "reigning" && phase.primary === name)
      .map((host) => ({
        what: `${host.name} has chosen this coordinator`,
        holds: () => (host.disk.synced.installation?.number ?? 0) >= installation.number,
        of: [host],
      })),
  "settings-in-force": (typed) =>
    typed.hosts.filter(hasReportedIn(typed.after)).flatMap((host) => usesSettings(host, typed)),
  "host-barred": (typed) =>
    membersOf(typed).flatMap((barred) =>
      typed.hosts
        .filter(hasReportedIn(typed.after))
        .filter((host) => host !== barred)
        .map((host) => ({
          what: `${host.name} promises nothing to ${barred.name}`,
          holds: () => heardBy(host)?.barred.includes(barred.name) ?? true,
          of: [host],
          isReplaced: (now: DurableState) => !now.barred?.includes(barred.name),
        })),
    ),
  "connector-obeys": (typed) =>
    membersOf(typed).map((host) => {
      const orderIn = ({ identities }: DurableState) => identities[host.name]?.connectorOrder ?? "online";
      const order = orderIn(typed.after);
      return {
        what: `the connector of ${host.name} is ${order}`,
        holds: () => host.agent?.isAlive === true && (host.agent.connector?.order ?? "online") === order,
        of: [host],
        isReplaced: (now) => orderIn(now) !== order,
      };
    }),
  "backup-made": (typed) => jobDone(typed, "backup"),
  "backup-ended": (typed) => jobEnded(typed, "backup", typed.after.backups?.records),
  "restore-proved": (typed) => jobDone(typed, "verify"),
  "verification-ended": (typed) => jobEnded(typed, "verify", typed.after.backups?.verifications),
  recorded: () => [],
};

function jobDone(typed: Typed, kind: ListedJobKind): Claim[] {
  return membersOf(typed).map(({ name, jobs }) => ({
    what: `${name} has completed a ${JOB_NOUNS[kind]} since`,
    holds: () => (jobs.doneFromMs.get(kind) ?? -Infinity) >= typed.atMs,
    of: [],
  }));
}

function jobEnded(typed: Typed, kind: ListedJobKind, records: readonly JobRecord[] = []): Claim[] {
  return membersOf(typed).map((host) => ({
    what: `the ${JOB_NOUNS[kind]} on ${host.name} has ended`,
    holds: () => !host.jobs.running(kind)?.id.startsWith(`${records[0]?.id}-`),
    of: [host],
  }));
}

/** The member that a command names, or else all that are ONLINE. */
function membersOf({ request, hosts, before }: Typed): Host[] {
  const named = "member" in request ? request.member : "name" in request ? request.name : null;
  return hosts.filter(({ name }) => (named === null ? before.members[name]?.state === "online" : name === named));
}

/** An agent that has never reported gets everything with its first reply. */
function hasReportedIn({ identities }: DurableState): (host: Host) => boolean {
  return ({ name }) => (identities[name]?.startCount ?? 0) > 0;
}

/** What an agent has in memory; null unless it runs and has had a reply. */
function heardBy({ agent }: Host): MemberState["live"] | null {
  return agent?.isAlive && agent.state?.live.answeredSeq ? agent.state.live : null;
}

function usesSettings(host: Host, { after: { settings, syncTold, phase } }: Typed): Claim[] {
  const { name, server } = host;
  const told = syncTold[name];
  const isOpenPrimary = (): boolean =>
    phase.kind === "reigning" && phase.primary === name && host.agent?.state?.phase.kind === "open";
  const claims: Record<string, () => boolean> = {
    "polls as often as is set": () => (heardBy(host)?.nextPollMs ?? 0) <= settings.pollMs,
    // A lease is extended when a third of it is used.
    "has a lease as long as is set": () =>
      !isOpenPrimary() || (host.agent?.state?.durable.lease?.ttlMs ?? Infinity) >= (settings.ttlMs * 2) / 3,
    "waits for the replicas that are set": () =>
      !isOpenPrimary() ||
      !told ||
      host.disk.written.syncSet.version > told.version ||
      (server.syncNames.k === told.k &&
        server.syncNames.members.join() ===
          told.members.map((each) => buildStreamName(each, told.tags?.[each])).join()),
  };
  const isReplaced = (now: DurableState): boolean => now.settings !== settings;
  return Object.entries(claims).map(([what, holds]) => ({ what: `${name} ${what}`, holds, of: [host], isReplaced }));
}

function isOpen({ server: { process } }: Host): boolean {
  return process.kind === "running" && !process.inRecovery;
}

function admitsWriters(host: Host): boolean {
  return isOpen(host) && !host.server.isSessionBlocked;
}

function serves(host: Host): Claim {
  const holds = (): boolean => isOpen(host) || host.server.stream !== null;
  return { what: `${host.name} replicates, or is the primary`, holds, of: [host], heldUntilMs: host.streamedUntilMs };
}

const OF_OPERATIONS: ReadonlySet<string> = new Set(["prepare", "provision", "rebuild", "restart"]);

function isAtWork({ agent, server }: Host): boolean {
  const tasks = agent?.isAlive ? agent.engine.tasks : [];
  // A server that is being stopped has no sessions to block.
  const isBlocking = server.isSessionBlocked && agent?.state?.phase.kind !== "fencing";
  return isBlocking || tasks.some(({ kind }) => OF_OPERATIONS.has(kind));
}

function changed(what: string, read: () => unknown): Claim {
  const first = read();
  return { what, holds: () => read() !== null && read() !== first, of: [], isPassing: true };
}

function unchanged(what: string, read: () => unknown): Claim {
  const first = read();
  return { what, holds: () => read() === first, of: [] };
}
