/** Why a member is not ONLINE, as a sentence, with the command that ends it. */
import { isSetByOperator, type StateReason } from "../../../domain/datasource.ts";
import { hasDiverged, hasReported, isHeard, livingPrimary, streamsFrom } from "../datasources.ts";
import { copyLeftMs, copyText } from "../../../domain/copy-progress.ts";
import { factsOfEngine } from "../engines.ts";
import { hasDuplicateAgent } from "../identity/duplicate-agents.ts";
import { copyInto, isOldAgent } from "../operations/copies.ts";
import type { ClusterState, MemberRecord } from "../state.ts";
import { endFork } from "./obstacles.ts";
import type { ProblemView } from "./view.ts";

type Words = Pick<ProblemView, "detail" | "remedy">;
type Known = { state: ClusterState; record: MemberRecord };

/** After so many failed starts, the operator is told that the server does not stay up. */
const STARTS_IN_VAIN = 2;

/** The member's own agent reports whose promise was missing. */
export function leaseLost(name: string): string {
  return `${name} gave up writing: it did not reach the coordinator before its lease had run out.`;
}

/** The problem of a member that is not ONLINE; null if there is none, or one of the whole dataservice covers it. */
export function stateProblem(state: ClusterState, record: MemberRecord): ProblemView | null {
  const { name: member, reason } = record;
  if (record.state === "online") return null;
  const copied = copyProblem(state, member);
  if (copied) return copied;
  const words = wordsOf({ state, record }, reason);
  if (words === null) return null;
  const { plan } = state.durable;
  const isRecovered = plan?.kind === "recover" && (plan.member === member || plan.waiting.includes(member));
  const code = reason.kind === "none" ? "offline" : reason.kind;
  return { member, code, ...words, ...(isRecovered && { remedy: "It is being recovered now." }) };
}

/** The data directory of this member is being built anew; null if it is not. */
function copyProblem(state: ClusterState, member: string): ProblemView | null {
  const { plan } = state.durable;
  const isPlanned = plan?.kind === "recover" && plan.member === member;
  const planned = isPlanned && plan.step.kind === "provisioning" ? { source: plan.step.source, progress: null } : null;
  const copy = copyInto(state, member) ?? planned;
  if (copy === null) return null;
  const { source, progress } = copy;
  const copied = progress === null ? "" : `: ${copyText({ ...progress, leftMs: copyLeftMs(progress) })}`;
  const detail = `The data of ${member} is built anew as a copy of ${source}${copied}.`;
  return { member, code: "provisioning", detail, remedy: endOfCopy(state, member, isPlanned) };
}

/** How an operator ends a copy. If it is not part of the operation under way, `cancel` would end that one instead. */
function endOfCopy({ durable, live }: ClusterState, member: string, isPlanned: boolean): string {
  if (isOldAgent(live.hosts[member]?.poll)) return "";
  return isPlanned || durable.operation === null
    ? "`cancel` ends that."
    : "Once the operation under way is over, `cancel` ends that.";
}

function wordsOf(known: Known, reason: StateReason): Words | null {
  const { state, record } = known;
  const { name } = record;
  const primary = livingPrimary(state);
  const source = primary ?? "the primary";
  switch (reason.kind) {
    case "none":
      return offline(known);
    case "dataserver-stopped":
      return serverStopped(known);
    case "manager-stopped":
      return isHeard(state, name)
        ? {
            detail: `The agent of ${name} was silent for a while. It reports again, but ${name} is still out of service.`,
            remedy: recovery(known),
          }
        : {
            detail: `The agent of ${name} is not heard.`,
            remedy: `Start it, or its host; its log says why it ended or cannot reach the coordinator.`,
          };
    case "manually-failed":
      return { detail: `An operator has failed ${name}.`, remedy: recovery(known) };
    case "manually-shunned":
      return { detail: `An operator has shunned ${name}: no client is sent to it.`, remedy: recovery(known) };
    case "failed-over-to":
      return hasDiverged(state, name)
        ? {
            detail: `${name} has failed, and ${reason.to} took over. ${name} has writes that ${reason.to} does not have.`,
            remedy: rebuild(known),
          }
        : { detail: `${name} has failed, and ${reason.to} took over.`, remedy: recovery(known) };
    case "diverged":
      return {
        detail: `${name} has writes that ${source} does not have, so it cannot replicate from there.`,
        remedy: rebuild(known),
      };
    case "needs-provision":
      return {
        detail: `${name} has no usable data: its data directory is empty, or a rebuild of it has failed.`,
        remedy: `Type \`datasource ${name} provision\`, which copies another member. Its agent's log says why the last attempt failed.`,
      };
    case "identity-forked":
      return {
        detail: `Two agents report as ${name}, probably because its machine was copied. The coordinator ignores both.`,
        remedy: endFork(name),
      };
    case "log-lost":
      return {
        detail: `The data directory of ${name} is an older copy: it lacks log that its server had.`,
        remedy: `Put the newer directory back, or type \`datasource ${name} recover\` once there is a primary.`,
      };
    case "not-replicating":
      return {
        detail: `${name} receives no changes from ${source}. Its data is getting old, so connectors send no readers to it.`,
        remedy: `The log of its server says why. ${recovery(known)}`,
      };
    case "log-removed":
      return { detail: `${source} has already deleted the WAL that ${name} needs next.`, remedy: rebuild(known) };
    case "failsafe-shun":
      return { detail: leaseLost(name), remedy: recovery(known) };
    // The problem of the vacancy says why.
    case "failover-aborted":
      return null;
  }
}

function offline({ state, record }: Known): Words | null {
  const { name } = record;
  const primary = livingPrimary(state);
  // Without a primary the member can only wait, and the problem of the vacancy says what to do.
  if (primary === null || state.durable.plan?.kind === "switch") return null;
  if (!hasReported(state, name)) {
    const remedy = `Run \`rex agent setup\` on its host. If it has no data yet, then type \`datasource ${name} provision\`.`;
    return { detail: `${name} was added, and its agent has not reported yet.`, remedy };
  }
  if (!streamsFrom(state, name, primary)) {
    const detail = `${name} is OFFLINE and does not replicate from ${primary}.`;
    return { detail, remedy: recovery({ state, record }) };
  }
  // It becomes ONLINE with its next poll.
  if (state.durable.policy === "automatic") return null;
  return { detail: `${name} is OFFLINE: no client is sent to it.`, remedy: `Type \`datasource ${name} online\`.` };
}

function serverStopped(known: Known): Words {
  const { state, record } = known;
  const { name } = record;
  const isRunning = state.live.hosts[name]?.poll.server?.report.state === "running";
  if (isRunning) {
    const detail = `The server of ${name} had stopped; it runs again, and replicates from nobody yet.`;
    return { detail, remedy: recovery(known) };
  }
  const attempts = state.live.restarts[name]?.attempts ?? 0;
  if (attempts >= STARTS_IN_VAIN) {
    const detail = `The server of ${name} is stopped, and does not stay up when it is started.`;
    return { detail, remedy: "Its own log says why." };
  }
  const isStarted = state.durable.policy === "automatic" && record.role === "replica";
  return {
    detail: `The server of ${name} is stopped.`,
    remedy: isStarted ? "It is started again by itself." : recovery(known),
  };
}

/** How a member that needs no new data comes back; empty without a primary that it could follow. */
function recovery({ state, record }: Known): string {
  const { name } = record;
  const { autoRejoin, policy } = state.durable;
  if (livingPrimary(state) === null || hasDuplicateAgent(state, name)) return "";
  const command = `\`datasource ${name} recover\``;
  if (!isHeard(state, name)) return `Start its agent, then type ${command}.`;
  // What an operator has excluded, or a recovery has left OFFLINE, does not come back by itself.
  const isAutomatic = autoRejoin && policy === "automatic" && !isSetByOperator(record.reason);
  if (isAutomatic && record.state !== "offline") return `It is brought back by itself; ${command} does it at once.`;
  return `Type ${command} to have it back.`;
}

function rebuild({ state, record: { name } }: Known): string {
  return `Type \`datasource ${name} recover\`: this rebuilds its server, if /etc/interrex/agent.toml on its host has ${factsOfEngine(state, name).rebuildSetting}.`;
}
