/** Computes the page's headline, which answers an operator's first question: can clients write? */
import { meaningOf } from "#shared/domain/problems/meanings.ts";
import { isOutage } from "#shared/domain/problems/declare.ts";
import type { Status } from "#shared/protocol/api.ts";
import { summarizeLossProblem } from "./losses.ts";

export interface WriteVerdict {
  /** `good`: clients can write. `busy`: they wait, and that ends by itself. `bad`: somebody must act. */
  tone: "good" | "busy" | "bad";
  headline: string;
}

/** A coordinator that is not active does not know whether clients can write. */
const INACTIVE_VERDICTS: Record<NonNullable<Status["coordinator"]["standing"]>, WriteVerdict> = {
  "taking-over": { tone: "busy", headline: "This coordinator is taking over" },
  standby: { tone: "busy", headline: "This is the standby coordinator" },
  superseded: { tone: "bad", headline: "Another coordinator decides" },
};

export function computeWriteVerdict(status: Status): WriteVerdict {
  const { primary, dataservice, operation, writesInDoubt, problems } = status;
  if (problems.some(({ code }) => code === "standby-waits"))
    return { tone: "bad", headline: "The standby cannot take over: writes may have stopped" };
  if (status.coordinator.standing) return INACTIVE_VERDICTS[status.coordinator.standing];
  if (status.watch) return watchedVerdict(status, status.watch.writable);
  if (!status.founded) return { tone: "busy", headline: `${dataservice} has not started yet` };
  if (problems.some(({ code }) => code === "no-member-heard"))
    return { tone: "bad", headline: "No member is reporting to the coordinator" };
  if (operation?.kind === "switch") return { tone: "busy", headline: "The primary is being moved" };
  if (primary === null && operation?.kind === "upgrade")
    return { tone: "busy", headline: "Clients wait while PostgreSQL is upgraded" };
  if (primary === null) {
    if (operation !== null || problems.some(({ code }) => meaningOf(code).writes === "wait"))
      return { tone: "busy", headline: "Clients wait for a new primary" };
    return { tone: "bad", headline: "Nobody can write" };
  }
  const silence = `Writes may have stopped: ${primary} is silent`;
  if (problems.some(({ code }) => code === "primary-silent"))
    return { tone: status.policy === "automatic" ? "busy" : "bad", headline: silence };
  if (problems.some(({ code }) => code === "primary-not-writable"))
    return { tone: "bad", headline: "Nobody can write" };
  if (problems.some(({ code }) => code === "not-accepting")) {
    return { tone: "bad", headline: `New connections to ${primary} hang` };
  }
  if (
    problems.some(({ code, member }) => meaningOf(code).writes === "hang" && (member === null || member === primary))
  ) {
    return { tone: "bad", headline: `Writes to ${primary} may hang` };
  }
  if (problems.some(isOutage)) return { tone: "bad", headline: `Clients may be unable to write to ${primary}` };
  // A problem is listed only once it is fairly certain. The headline stops being green as soon as a report is overdue.
  if (writesInDoubt === "agent-silent") return { tone: "busy", headline: silence };
  if (writesInDoubt === "commits-wait")
    return { tone: "busy", headline: `Commits on ${primary} may wait for a replica` };
  if (writesInDoubt !== undefined) return { tone: "busy", headline: `Clients may be unable to write to ${primary}` };
  return { tone: "good", headline: `Clients can write to ${primary}` };
}

const URGENCY = { bad: 0, critical: 1, busy: 2, warning: 3, info: 4, good: 5 };

interface Summary {
  tone: WriteVerdict["tone"] | "warn";
  headline: string;
  /** Rows with a lower value are listed first. */
  urgency: number;
}

/**
 * Summarizes a dataservice for its row in the overview. It is not green while it has problems, even if clients can
 * write.
 */
export function summarize(status: Status | undefined, errorText?: string): Summary {
  if (errorText) return { tone: "warn", headline: errorText, urgency: URGENCY.bad };
  if (!status) return { tone: "busy", headline: "Loading…", urgency: URGENCY.good };
  const { tone, headline } = computeWriteVerdict(status);
  const problems = status.problems.map((problem) => ({
    detail: problem.code === "writes-lost" ? summarizeLossProblem(problem).text : problem.detail,
    urgency: URGENCY[problem.severity ?? "warning"],
  }));
  const [worst] = problems.toSorted((a, b) => a.urgency - b.urgency);
  if (!worst && tone === "good") return { tone, headline, urgency: URGENCY.good };
  const detail = worst?.detail ?? "";
  const text = detail.startsWith(headline) ? detail : `${headline}. ${detail}`;
  const urgency = worst?.urgency ?? URGENCY.warning;
  if (tone === "good") return { tone: urgency === URGENCY.critical ? "bad" : "warn", headline: text, urgency };
  const isDown = tone === "bad" || (status.founded && !status.watch);
  return { tone, headline: text, urgency: isDown ? URGENCY[tone] : URGENCY.warning };
}

/** The tone is never `good`, because no failover protects the writes of a dataservice that is only watched. */
function watchedVerdict({ primary, problems }: Status, writable: readonly string[]): WriteVerdict {
  const tone = problems.some(isOutage) ? "bad" : "busy";
  if (writable.length > 1) return { tone, headline: `Only watching: ${writable.join(" and ")} accept writes` };
  return { tone, headline: `Only watching: ${primary === null ? "no primary is seen" : `${primary} is the primary`}` };
}

/**
 * If this coordinator is unreachable or not active, returns a link to its partner (active or standby). Returns null
 * otherwise, or if it has no partner. The page cannot query the partner, so the text does not say that a takeover has
 * happened.
 */
export function findOtherCoordinator({ coordinator }: Status, isLost: boolean): { why: string; url: string } | null {
  const { standby, standing, otherUrl } = coordinator;
  const url = otherUrl ?? (isLost ? standby?.url : undefined);
  if (url === undefined || !/^https?:\/\//.test(url) || (standing === "taking-over" && !isLost)) return null;
  if (standing) return { url, why: "This coordinator is not active. The other coordinator has the same page." };
  const why =
    standby?.state === "online"
      ? "Its standby takes over when the members get no answer either."
      : "It has a standby, which had no current copy when this coordinator last answered.";
  return { url, why };
}
