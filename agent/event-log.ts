/** Writes the reasons of the member's state machine to the agent's log. */
import type { Logger } from "pino";
import type { MemberLogEvent } from "#shared/core/member/state.ts";

export function logEvent(log: Pick<Logger, "debug" | "info" | "warn" | "error">, reason: MemberLogEvent): void {
  const { kind, ...data } = reason;
  if (kind === "lease-extended") log.debug(data, kind);
  else if (kind === "lease-door-failed") log.error(data, kind);
  else if (reason.kind === "promise-missing") log.warn(reason, missingPromise(reason));
  else log.info(data, kind);
}

function missingPromise({ of, leftMs }: Extract<MemberLogEvent, { kind: "promise-missing" }>): string {
  const [who, agents] = of.length === 1 ? ["has", "its agent"] : ["have", "their agents"];
  const when = `the right to write ends in ${Math.ceil(leftMs / 1_000)} s, and the server is then closed until the coordinator answers`;
  return `${when}: ${of.join(", ")} ${who} not promised; start ${agents} in time, or bring the coordinator back`;
}
