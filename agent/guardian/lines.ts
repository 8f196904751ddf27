/**
 * The messages between agent and guardian: one JSON document a line. Both run under one account, but may be of two
 * builds. Lines are checked by hand, because the guardian loads no library.
 */
import type { HeldLease } from "#shared/core/member/state.ts";
import type { Clocks } from "#shared/domain/clocks.ts";
import type { LeaseView } from "./lease-view.ts";

/** Must grow with every change of what the guardian does or says: a running guardian of a lower version is replaced. */
export const GUARDIAN_VERSION = 4;

const MAX_LINE_BYTES = 65_536;

/** The agent's report. It is always complete, and sent when any of it has changed. */
export interface AgentReport {
  dataDirectory: string;
  fenceMs: number;
  held: LeaseView;
  isFencing: boolean;
}

export type Line =
  /** The guardian's first message. */
  | { kind: "hello"; version: number; pid: number }
  /** The agent's report; also the last message of a guardian that yields. */
  | ({ kind: "told" } & AgentReport)
  /** Guardian to agent: the lease has ended by the guardian's clocks. */
  | { kind: "look" }
  /** A newer guardian to an older one: end, I take over. */
  | { kind: "yield" };

export function lineOf(line: Line): string {
  return `${JSON.stringify(line)}\n`;
}

/** Splits text into lines. Throws on a line that is not valid: the connection must then be closed. */
export class LineReader {
  #rest = "";

  push(chunk: string): Line[] {
    const texts = (this.#rest + chunk).split("\n");
    this.#rest = texts.pop() ?? "";
    if (this.#rest.length > MAX_LINE_BYTES) throw new Error("a line is too long");
    return texts.map(parseLine);
  }
}

function parseLine(text: string): Line {
  const raw = asRecord(JSON.parse(text));
  switch (raw["kind"]) {
    case "hello":
      return { kind: "hello", version: asCount(raw["version"]), pid: asCount(raw["pid"]) };
    case "told":
      return {
        kind: "told",
        dataDirectory: asText(raw["dataDirectory"]),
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

/** Throws if `value` is no lease view. Checks only what the guardian needs of the agent's state. */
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
    bootId: asText(raw["bootId"]),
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

function asText(value: unknown): string {
  if (typeof value === "string") return value;
  throw new Error("not a text");
}
