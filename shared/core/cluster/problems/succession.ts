/** Why there is no primary, what a failover waits for, and the command that ends it. */
import type { MemberName } from "../../../domain/names.ts";
import { lossLimitOf } from "../../../domain/settings.ts";
import { heldBackMs } from "../failover/budget.ts";
import { eligibleMembers, ineligible, ineligibleText } from "../failover/candidates.ts";
import { isHeard } from "../datasources.ts";
import { hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { hasNoExpiry } from "../lease/lease.ts";
import { membersAwaited } from "../failover/outage.ts";
import { promisedUntil } from "../lease/promises.ts";
import type { ClusterState, PhaseOf } from "../state.ts";
import { missingQuorums } from "../durability/sync-sets.ts";
import { leaseLost } from "./member.ts";
import { listed, type ProblemView } from "./view.ts";
import { engineOf } from "../engines.ts";

type Words = Pick<ProblemView, "detail" | "remedy">;
type NoPrimary = PhaseOf<"vacant">;
type Over = PhaseOf<"vacant" | "collecting">;

/** The problem with the primary, or with its absence; null if one serves, or a switch is moving it. */
export function successionProblem(state: ClusterState): ProblemView | null {
  const { phase, plan, restoration } = state.durable;
  if (restoration?.kind === "reporting" || plan?.kind === "switch") return null;
  switch (phase.kind) {
    case "founding":
      return null;
    case "reigning":
      return phase.opened ? silentPrimary(state, phase.primary) : opening(phase);
    case "deposing":
      return { member: phase.primary, code: "primary-ending", ...ending(state, phase.primary) };
    case "collecting":
      return { member: null, code: "failover-under-way", ...waiting(state, phase) };
    case "vacant":
      return vacancy(state, phase);
  }
}

function opening({ primary, how }: PhaseOf<"reigning">): ProblemView | null {
  if (how === "adopt") return null;
  return { member: primary, code: "primary-opening", detail: `${primary} is being opened as the primary.`, remedy: "" };
}

/** The agent is silent, but the primary's server may well serve. */
function silentPrimary(state: ClusterState, primary: MemberName): ProblemView | null {
  if (isHeard(state, primary) || state.live.at - state.live.phaseAt < state.durable.settings.pollMs) return null;
  return { member: primary, code: "primary-silent", ...ending(state, primary) };
}

function ending(state: ClusterState, primary: MemberName): Words {
  const { policy } = state.durable;
  const then =
    policy === "automatic" ? " If another member can take over, it does so once the lease is over for certain." : "";
  if (hasDuplicateAgent(state, primary))
    return { detail: `Two agents report as the primary, ${primary}.${then}`, remedy: "" };
  if (isHeard(state, primary))
    return {
      detail: `${primary} is losing its role as the primary: its server is being stopped from writing.`,
      remedy: "",
    };
  const silent = `The agent of the primary, ${primary}, is not heard.`;
  const remedy = "If its host is dead for certain, type `failover --force`.";
  if (!hasNoExpiry(state)) return { detail: `${silent}${then}`, remedy };
  return {
    detail: `${silent} Its lease is still that of MAINTENANCE and does not expire, so there is no automatic failover.`,
    remedy,
  };
}

/** What a failover waits for. */
function waiting(state: ClusterState, phase: PhaseOf<"collecting">): Words {
  const { deposed } = phase;
  if (phase.cause === "lease-lost" && phase.proof === "released") {
    return { detail: `${leaseLost(deposed)} It is being opened again.`, remedy: "" };
  }
  const detail = `${fallOf(phase)}, and its successor is being chosen`;
  if (phase.proof !== "released" && promisedUntil(state) !== null) {
    const why = `while ${deposed} did not reach the coordinator, other members promised it not to take over`;
    return { detail: `${detail}: ${why}. The failover goes on when these promises expire.`, remedy: "" };
  }
  const unread = unreadMembers(state, phase);
  const heldBackS = heldBackMs(state, phase) / 1_000;
  if (unread.length === 0 && heldBackS > 0) {
    return {
      detail: `${detail}. Primaries have failed too often, so this failover is delayed by ${heldBackS} s.`,
      remedy: "`failover` starts it at once. Find out why they fail: `events`, and the logs of their servers.",
    };
  }
  if (unread.length === 0) return { detail: `${detail}.`, remedy: "" };
  const remedy = `Start ${listed(unread)}. If that cannot be, wait until the search has ended, and type \`failover --force\`.`;
  return { detail: `${detail}: ${mayHoldMore(unread)}.`, remedy };
}

function vacancy(state: ClusterState, phase: NoPrimary): ProblemView {
  const { dataservice } = state.durable;
  const { detail, remedy } = phase.welcomed === null ? whyNoPrimary(state, phase) : welcomed(phase.welcomed);
  return {
    member: null,
    code: phase.code,
    detail: `Nobody can write: ${dataservice} has no primary. ${detail}`,
    remedy,
  };
}

function welcomed(name: MemberName): Words {
  return {
    detail: `An operator has chosen ${name} as the next primary (\`datasource ${name} welcome --force\`).`,
    remedy: "In AUTOMATIC it becomes the primary without further commands. In MANUAL and MAINTENANCE, type `recover`.",
  };
}

const FAILOVER = "Type `failover`.";

/** Why the last reign ended. */
function fallOf({ deposed, cause }: Over): string {
  switch (cause) {
    case "server-died":
      return `${deposed} has stopped`;
    case "agent-silent":
      return `${deposed} was not heard any more`;
    case "commit-stalled":
      return `Commits on ${deposed} were hanging`;
    case "not-accepting":
      return `${deposed} answered no new connection`;
    case "log-lost":
      return `The data directory of ${deposed} is an older copy`;
    case "identity-forked":
      return `Two agents report as ${deposed}`;
    case "promotion-failed":
    case "promotion-timed-out":
      return `${deposed} could not be opened`;
    case "lease-lost":
    case "operator-failed":
    case "operator-shunned":
    case "operator-offline":
    case "operator-asserted":
    case "operator-restart":
    case "switch":
    case "switch-undone":
    case "release-unexplained":
    case "retry":
      return `${deposed} is no longer the primary`;
  }
}

/** Unknown codes, of later versions, are shown as they are. */
function whyNoPrimary(state: ClusterState, phase: NoPrimary): Words {
  const { settings, policy } = state.durable;
  const { deposed } = phase;
  const code: string = phase.code;
  const reopen = `\`datasource ${deposed} recover\``;
  switch (code) {
    case "no-candidate":
      return {
        detail: `Nobody can take over: ${obstacles(state, phase)}.`,
        remedy: `\`why\` says what ends that for each. To open ${deposed} again, type ${reopen}. To make another member the primary with what it holds, type \`datasource MEMBER shun\` unless it is SHUNNED, then \`datasource MEMBER welcome --force\`.`,
      };
    case "members-awaited": {
      const awaited = listed(membersAwaited(state, phase));
      return {
        detail: `All members were away at once, and ${awaited} may hold writes that nobody else has: waiting for ${settings.bootWaitMs / 1_000} s at most.`,
        remedy: `Start ${awaited}. To go on without, type \`failover\`.`,
      };
    }
    case "not-automatic": {
      // In MAINTENANCE a stopped primary is still ONLINE, and `failover` requires that it has failed.
      const isOnline = state.durable.members[deposed]?.state === "online";
      const first = isOnline ? `\`datasource ${deposed} fail\`, then \`failover\`` : "`failover`";
      return {
        detail: `${fallOf(phase)}, and in ${policy.toUpperCase()} nobody takes over by itself.`,
        remedy: `Type ${first}; to have ${deposed} back, ${isOnline ? "start its server" : reopen}.`,
      };
    }
    case "operators-word":
      return {
        detail: `An operator has taken ${deposed} out.`,
        remedy: `Type \`failover\`; to open ${deposed} again, ${reopen}.`,
      };
    case "promotion-failed":
      return { detail: "The promotion of the chosen member failed: the log of its server says why.", remedy: FAILOVER };
    case "candidates-diverged":
      return {
        detail:
          "The members' logs have diverged: whichever becomes the primary, writes that only another one has are lost.",
        remedy:
          "`events` shows each member's position. For the member whose writes you give up, type `datasource MEMBER shun`, then `failover`.",
      };
    case "loss-exceeds-limit": {
      const { bytes, unit = "bytes" } = lossLimitOf(settings, engineOf(state, deposed));
      return {
        detail: `The best replica lacks more than ${bytes} ${unit} (max_loss_${unit}) of what ${deposed} wrote, so there was no automatic failover.`,
        remedy: `To lose nothing, bring ${deposed} back: ${reopen}. To accept the loss, type \`failover\`.`,
      };
    }
    case "failover-budget-spent":
      return {
        detail: `Its primaries have failed ${settings.budget} times within ${settings.budgetWindowMs / 60_000} minutes.`,
        remedy: "Find out why they fail. `failover` works at once.",
      };
    case "target-not-eligible":
    case "target-behind":
      return { detail: "The member that was named cannot take over.", remedy: FAILOVER };
    case "upstream-writable":
      return {
        detail: `The server of ${deposed} was seen to accept writes, though its lease is over.`,
        remedy: `If its agent polls a copy of this coordinator, give all agents one address, and type \`takeover\` there. Otherwise switch off the host of ${deposed}, or stop PostgreSQL there and see that no process of it is left. Then type \`failover --force\`.`,
      };
    case "read-quorum-missing": {
      const unread = unreadMembers(state, phase);
      if (unread.length === 0) {
        const remedy = policy === "automatic" ? "" : FAILOVER;
        return { detail: "The members that may hold the last acknowledged writes are back.", remedy };
      }
      return {
        detail: `${capital(mayHoldMore(unread))}.`,
        remedy: `Start ${listed(unread)}. To go on without, and lose what only they hold, type \`failover --force\`.`,
      };
    }
    case "coordinator-restored":
      return {
        detail: "The coordinator was restored, and does not know who held the newest data.",
        remedy: `Compare \`progress\` in \`ls\`, then type \`failover to MEMBER\` with the member that has the highest. If that is ${deposed}, type ${reopen} instead.`,
      };
    default:
      return { detail: `The failover has ended with ${code}.`, remedy: FAILOVER };
  }
}

function unreadMembers(state: ClusterState, phase: Over): MemberName[] {
  return [...new Set(missingQuorums(state, eligibleMembers(state, phase)).flatMap(({ missing }) => missing))];
}

function mayHoldMore(names: readonly MemberName[]): string {
  return `${listed(names)} may have acknowledged writes that no other member has, and cannot be reached`;
}

function capital(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** `db2 (its server is down), db3 (shunned)` */
function obstacles(state: ClusterState, phase: NoPrimary): string {
  const words = Object.keys(state.durable.members).flatMap((name) => {
    const why = ineligible(state, phase, name);
    return why === null ? [] : [`${name} (${ineligibleText(why)})`];
  });
  return words.length === 0 ? "nobody is left" : words.join(", ");
}
