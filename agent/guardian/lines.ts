/**
 * The messages between the agent and the guardian, one JSON document per line. Both processes run under the same
 * account, but may be of different versions. Messages are validated by hand, because the guardian loads no library.
 */
import type { HeldLease } from "#shared/core/member/state.ts";
import type { Clocks } from "#shared/domain/clocks.ts";
import type { LeaseView } from "./lease-view.ts";

/**
 * Increase this with every change to the guardian's behaviour or messages. A running guardian of a lower version is
 * then replaced.
 */
export const GUARDIAN_VERSION = 4;

const MAX_LINE_BYTES = 65_536;

/** The agent's report. It is sent in full whenever any field changes. */
export interface AgentReport {
  dataDirectory: string;
  fenceMs: number;
  held: LeaseView;
  isFencing: boolean;
}

export type GuardianMessage =
  /** The guardian's first message. */
  | { kind: "hello"; version: number; pid: number }
  /** The agent's report. A guardian that is being replaced also sends it to the new guardian, as its last message. */
  | ({ kind: "told" } & AgentReport)
  /** From the guardian to the agent: the lease has expired according to the guardian's clocks. */
  | { kind: "look" }
  /** From a newer guardian to an older one: hand over the report and exit. */
  | { kind: "yield" };

export function encodeGuardianMessage(message: GuardianMessage): string {
  return `${JSON.stringify(message)}\n`;
}

/** Splits a stream into messages. Throws on an invalid line, and the caller must then close the connection. */
export class GuardianMessageReader {
  #rest = "";

  push(chunk: string): GuardianMessage[] {
    const lines = (this.#rest + chunk).split("\n");
    this.#rest = lines.pop() ?? "";
    if (this.#rest.length > MAX_LINE_BYTES) throw new Error("a line is too long");
    return lines.map(parseMessage);
  }
}

function parseMessage(text: string): GuardianMessage {
  const raw = asRecord(JSON.parse(text));
  switch (raw["kind"]) {
    case "hello":
      return { kind: "hello", version: asCount(raw["version"]), pid: asCount(raw["pid"]) };
    case "told":
      return {
        kind: "told",
        dataDirectory: asString(raw["dataDirectory"]),
        fenceMs: asCount(raw["fenceMs"]),
        held: asLeaseView(raw["held"]),
        isFencing: raw["isFencing"] === true,
      };
    case "look":
    case "yield":
      return { kind: raw["kind"] };
    default:
      throw new Error(`no such line: ${String(raw["kind"])}`);
  }
}

/** Throws if `value` is not a lease view. It validates only the fields of the agent's state that the guardian needs. */
export function asLeaseView(value: unknown): LeaseView {
  const raw = asRecord(value);
  return {
    attempted: asCount(raw["attempted"]),
    released: asCount(raw["released"]),
    policy: asPolicy(raw["policy"]),
    policyVersion: asCount(raw["policyVersion"]),
    lease: asLease(raw["lease"]),
  };
}

/** Throws if `value` is neither a lease nor null. */
export function asLease(value: unknown): HeldLease | null {
  if (value === null) return null;
  const raw = asRecord(value);
  return {
    epoch: asCount(raw["epoch"]),
    ttlMs: asCount(raw["ttlMs"]),
    base: asClocks(raw["base"]),
    bootId: asString(raw["bootId"]),
    hasLeaseDoor: raw["hasLeaseDoor"] === true,
  };
}

export function asRecord(value: unknown): Record<string, unknown> {
  if (typeof value !== "object" || value === null) throw new Error("not an object");
  return value as Record<string, unknown>;
}

function asClocks(value: unknown): Clocks {
  const raw = asRecord(value);
  return { monoMs: asNumber(raw["monoMs"]), bootMs: asNumber(raw["bootMs"]), wallMs: asNumber(raw["wallMs"]) };
}

function asPolicy(value: unknown): LeaseView["policy"] {
  if (value === "automatic" || value === "manual" || value === "maintenance") return value;
  throw new Error("not a policy");
}

function asCount(value: unknown): number {
  if (typeof value === "number" && Number.isInteger(value) && value >= 0) return value;
  throw new Error("not a count");
}

function asNumber(value: unknown): number {
  if (typeof value === "number" && Number.isFinite(value)) return value;
  throw new Error("not a number");
}

function asString(value: unknown): string {
  if (typeof value === "string") return value;
  throw new Error("not a text");
}
