/** How one primary followed another, step by step: made from the event log. */
import type { EventLine } from "#shared/protocol/api.ts";

export interface Step {
  /** Milliseconds since the first one. */
  atMs: number;
  text: string;
  /** Whether clients can write from here to the next step. */
  writes: "possible" | "unknown" | "impossible";
}

export interface Succession {
  /** The event that it begins with. */
  id: number;
  kind: "failover" | "switch";
  from: string;
  /** Null while it is under way, and when it has failed. */
  to: string | null;
  beganWallMs: number;
  /** Since when clients could not write, in milliseconds since the first step. */
  closedAtMs: number | null;
  /** How long nobody could write, as the coordinator saw it; null where that has not ended. */
  withoutPrimaryMs: number | null;
  /** The old primary was silent: it may have served clients for a part of that time. */
  isAtMost: boolean;
  state: "running" | "completed" | "failed";
  steps: Step[];
  /** The newest event that belongs to it: milliseconds since the first step, and wall time. */
  last: { atMs: number; wallMs: number };
}

/** All that the events tell of, the newest first. `events` are in order. */
export function successionsOf(events: readonly EventLine[]): Succession[] {
  const found: Succession[] = [];
  /** How the last primary ended, until another opens: whatever replaces it begins with this. */
  let ending: EventLine[] = [];
  let primary = "";
  for (const event of events) {
    const last = found.at(-1);
    const current = last?.state === "running" ? last : null;
    if (event.kind === "operator-command" && isMove(event.data["command"])) {
      if (current) current.state = "failed";
      found.push(begun([...ending, event], event.data["command"], primary));
    } else if (current) {
      goOn(current, event);
    } else if (last && event.kind === "switch-undone") {
      goOn(last, event);
    } else if (event.kind === "failover-started") {
      found.push(begun([...ending, event], "failover", word(event.data["deposed"])));
    } else if (event.kind === "savepoint-created" && event.data["operation"] === "switch") {
      // A rolling restart moves the primary, too.
      found.push(begun([event], "switch", primary));
    }
    if (event.kind === "primary-fencing" || event.kind === "reign-ended") ending.push(event);
    if (event.kind === "primary-opened") {
      primary = word(event.data["member"]);
      ending = [];
    }
  }
  return found.toReversed();
}

function isMove(command: unknown): command is Succession["kind"] {
  return command === "switch" || command === "failover";
}

function begun(events: readonly EventLine[], kind: Succession["kind"], from: string): Succession {
  const [{ id, wallMs } = { id: 0, wallMs: 0 }] = events;
  /** If a silent primary was heard last before the first event, it began then. */
  const silence = events.map(lastHeard).find((heard) => heard !== null && heard.wallMs < wallMs) ?? null;
  const beganWallMs = silence?.wallMs ?? wallMs;
  const succession: Succession = {
    id,
    kind,
    from,
    to: null,
    beganWallMs,
    closedAtMs: silence ? 0 : null,
    withoutPrimaryMs: null,
    isAtMost: silence !== null,
    state: "running",
    steps: [],
    last: { atMs: 0, wallMs: beganWallMs },
  };
  if (silence) {
    succession.steps.push({ atMs: 0, text: `${silence.member} reports for the last time`, writes: "unknown" });
  }
  for (const event of events) goOn(succession, event);
  return succession;
}

/** When the old primary was heard last, if its agent did not release the reign; null for other events. */
function lastHeard({ kind, data, wallMs }: EventLine): { member: string; wallMs: number } | null {
  const { proof, silentMs, member } = data;
  if (kind !== "reign-ended" || proof === "released" || typeof silentMs !== "number") return null;
  return { member: word(member), wallMs: wallMs - silentMs };
}

function goOn(succession: Succession, event: EventLine): void {
  const { kind, data, wallMs } = event;
  // If the clock was set back in between, nobody knows how much time has passed.
  const atMs = succession.last.atMs + Math.max(0, wallMs - succession.last.wallMs);
  succession.last = { atMs, wallMs };
  const text = succession.kind === "switch" && UNSAID_IN_SWITCH.has(kind) ? null : textOf(event);
  if (CLOSING.has(kind)) succession.closedAtMs ??= atMs;
  if (kind === "reign-ended") succession.from = word(data["member"]);
  if (kind === "primary-opened") {
    succession.to = word(data["member"]);
    succession.withoutPrimaryMs = atMs - (succession.closedAtMs ?? 0);
  }
  succession.state = ENDS[kind] ?? succession.state;
  if (text !== null) succession.steps.push({ atMs, text, writes: writesAfter(succession, event) });
}

function writesAfter({ closedAtMs, to }: Succession, { kind, data }: EventLine): Step["writes"] {
  if (kind === "switch-undone") return data["serving"] ? "possible" : "unknown";
  if (closedAtMs !== null && to === null) return "impossible";
  return kind === "switch-rolled-back" ? "unknown" : "possible";
}

/** From the first of these on, clients cannot write. */
const CLOSING = new Set(["sessions-purging", "primary-fencing", "reign-ended", "failover-started"]);

/** A switch has chosen the successor before these come. */
const UNSAID_IN_SWITCH = new Set(["failover-started", "positions-collecting"]);

const ENDS: Record<string, Succession["state"]> = {
  "failover-completed": "completed",
  "switch-completed": "completed",
  "failover-aborted": "failed",
  "switch-rolled-back": "failed",
};

const CAUSES: Record<string, string> = {
  "server-died": "its server has died",
  "stopped-by-host": "its host has stopped its server",
  "lease-lost": "its lease has ended",
  "agent-silent": "its host is silent",
  "operator-failed": "an operator has failed it",
  "operator-shunned": "an operator has shunned it",
  "operator-offline": "an operator has taken it offline",
  "operator-asserted": "an operator vouches that it is dead",
  "promotion-failed": "its promotion failed",
  "promotion-timed-out": "its promotion took too long",
  "commit-stalled": "its disk hangs",
  "not-accepting": "it answers no new connection",
  "cut-off": "no replica can reach it",
  "disk-full": "its disk is full",
  "log-lost": "its data is an older copy",
  "identity-forked": "two agents report as this member",
  retry: "the failover is tried again",
};

const PROOFS: Record<string, string> = {
  released: "confirmed by its agent",
  expired: "its lease has expired",
  revoked: "too few replicas acknowledge its commits",
  asserted: "asserted by an operator",
};

/** A step in words; null for an event that is none. */
function textOf({ kind, data }: EventLine): string | null {
  const member = word(data["member"]);
  switch (kind) {
    case "operator-command":
      return `${word(data["by"])} asks for a ${word(data["command"])}`;
    case "connectors-holding":
    case "savepoint-created":
      return "New connections wait";
    case "catching-up":
      return `${member} catches up while clients continue`;
    case "sessions-purging":
      return `Sessions on ${member} are ended`;
    case "transactions-flushing":
      return "The successor receives the last transactions";
    case "primary-fencing":
      return `${member} is told to stop writing`;
    case "reign-ended":
      return `${member} can no longer write: ${PROOFS[word(data["proof"])] ?? word(data["proof"])}`;
    case "failover-started": {
      const cause = word(data["cause"]);
      return `${word(data["deposed"])} is replaced: ${CAUSES[cause] ?? cause}`;
    }
    case "failover-held-back":
      return "Primaries have failed too often: this failover is held back";
    case "members-awaited":
      return `Waiting for members that may have more data: ${listed(data["members"])}`;
    case "read-quorum-awaited":
      return `Waiting for members that may have the last commits: ${listed(data["missing"])}`;
    case "positions-collecting":
      return `Replicas are compared: ${listed(data["candidates"])}`;
    case "tail-fetching":
      return `${member} fetches the last changes from ${word(data["from"])}`;
    case "tail-salvaged":
      return `${member} has the last changes: ${amount(data)}`;
    case "tail-lost":
      return `${member} continues without the last ${amount(data)}`;
    case "candidate-chosen":
      return `${member} is chosen`;
    case "epoch-minted":
      return `${member} is promoted, in epoch ${word(data["epoch"])}`;
    case "primary-opened":
      return `${member} accepts writes`;
    case "failover-completed":
      return "The failover is complete";
    case "switch-completed":
      return "The old primary is back as a replica";
    case "failover-aborted":
      return `No member could take over: ${word(data["code"])}`;
    case "switch-rolled-back":
      return `The switch has failed: ${word(data["code"])}`;
    case "switch-undone":
      return data["serving"] ? `${word(data["serving"])} serves clients` : "No primary was seen to serve clients";
    default:
      return null;
  }
}

/** How much of the log: PostgreSQL counts it in bytes, other servers in transactions. */
function amount({ bytes, unit = "bytes" }: EventLine["data"]): string {
  return `${word(bytes)} ${word(unit)}`;
}

function word(value: unknown): string {
  return typeof value === "string" || typeof value === "number" ? String(value) : "";
}

function listed(value: unknown): string {
  return Array.isArray(value) ? value.map(word).join(", ") : "";
}
