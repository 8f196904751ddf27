/** The log level and the message for each event of the member's state machine. */
import type { MemberLogEvent } from "#shared/core/member/state.ts";
import type { ReleaseCause } from "#shared/domain/messages.ts";
import type { Position } from "#shared/domain/position.ts";

type LogMessage = [level: "debug" | "info" | "warn" | "error", sentence: string];

const CAUSES: Record<ReleaseCause, string> = {
  "server-died": "the server has died",
  "lease-lost": "its lease has expired",
  commanded: "the coordinator has ordered it",
  "found-in-recovery": "the server was found read-only",
  "promotion-failed": "the promotion has failed",
  "unexpectedly-writable": "the server was found writable without a lease",
  "log-lost": "the data directory is an older copy",
  none: "it is not the primary",
};

const FIREWALL = {
  none: "the lease firewall is removed",
  lease: "the lease firewall is open until the lease expires",
  endless: "the lease firewall is open without a deadline, for maintenance",
};

export function describeMemberEvent(event: MemberLogEvent): LogMessage {
  switch (event.kind) {
    case "started":
      return ["info", `the agent begins in the phase ${event.phase}`];
    case "founded":
      return ["info", "the dataservice is bootstrapped: from now on the agent starts and stops the server"];
    case "command-taken":
      return ["info", `carrying out the coordinator's command ${event.command} (id=${event.id})`];
    case "command-refused":
      return ["info", `the coordinator's command ${event.command} is refused (code=${event.code}, id=${event.id})`];
    case "opening":
      return ["info", `making the server the primary of epoch ${event.epoch}`];
    case "opened":
      return ["info", `the server is the primary of epoch ${event.epoch}, and takes writes`];
    case "lease-extended":
      return ["debug", `the lease of epoch ${event.epoch} is extended`];
    case "promises-held":
      return [
        "info",
        `the primary of epoch ${event.epoch} keeps writing without the coordinator, with promises from ${event.by.join(", ") || "nobody else"}`,
      ];
    case "promise-missing":
      return ["warn", describeMissingPromise(event)];
    case "continued":
      return [
        "warn",
        `an operator has ordered epoch ${event.epoch} to continue without ${["the coordinator", ...event.without].join(", ")}`,
      ];
    case "waiver-ended":
      return ["info", `the operator's order to continue without ${event.of.join(", ")} has ended`];
    case "starting-alone":
      return ["warn", "the coordinator does not answer, so the agent starts its stopped server, read-only"];
    case "resumed":
      return [
        "warn",
        `the last primary resumes in epoch ${event.epoch} without the coordinator: all members have agreed`,
      ];
    case "not-resumed": {
      const reasons = event.objections.map(({ member, code }) => `${member} (code=${code})`).join(", ");
      return ["warn", `the last primary cannot resume because of ${reasons}: \`rex agent status\` says what to do`];
    }
    case "sync-lowered":
      return event.without.length === 0
        ? ["info", "commits wait for the whole sync set again"]
        : ["warn", `commits do not wait for ${event.without.join(", ")}, by an operator's order`];
    case "promise-given":
      return ["info", `promised ${event.holder}, the primary of epoch ${event.epoch}, not to replace it meanwhile`];
    case "promise-refused":
      return ["info", `refused a promise to ${event.holder} for epoch ${event.epoch} (code=${event.code})`];
    case "fencing": {
      const level = event.cause === "commanded" || event.cause === "none" ? "info" : "warn";
      return [level, `fencing the server to end epoch ${event.releases}: ${CAUSES[event.cause]}`];
    }
    case "log-lost":
      return [
        "error",
        `the data directory is an older copy: it ends at ${formatPosition(event.has)}, and had reached ${formatPosition(event.had)}`,
      ];
    case "fence-failed":
      return ["error", `the server could not be fenced: ${event.detail} (code=${event.code})`];
    case "released":
      return ["info", `the server can no longer write, and epoch ${event.epoch} is released: ${CAUSES[event.cause]}`];
    case "task-ended":
      return event.ok
        ? ["info", `the task ${event.task} is done`]
        : ["warn", `the task ${event.task} has failed (code=${event.code})`];
    case "door-opened":
      return ["info", "the server admits sessions again"];
    case "lease-door":
      return ["info", FIREWALL[event.stands]];
    case "lease-door-failed":
      return ["error", `the lease firewall could not be set: ${event.detail} (code=${event.code})`];
    case "coordinator-chosen":
      return ["info", `obeying installation ${event.installation} of the coordinator, and no earlier one`];
    case "late-reply-dropped":
      return ["info", `the coordinator's reply to poll ${event.answersSeq} came late, and is ignored`];
  }
}

function formatPosition({ timeline, lsn }: Position): string {
  return `${lsn} on timeline ${timeline}`;
}

function describeMissingPromise({ of, leftMs }: Extract<MemberLogEvent, { kind: "promise-missing" }>): string {
  const [verb, agents] = of.length === 1 ? ["has", "its agent"] : ["have", "their agents"];
  const when = `the right to write ends in ${Math.ceil(leftMs / 1_000)} s, and the server is then closed until all members or the coordinator answer`;
  return `${when}: ${of.join(", ")} ${verb} not promised; start ${agents} in time, or bring the coordinator back. To write without both, run \`rex agent continue\` on this host, now or later: it says who is still missing`;
}
