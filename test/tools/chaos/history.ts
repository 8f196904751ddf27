/** What a run writes down, a line of JSON for each entry. Times are milliseconds since the start of the clients. */
import { readFileSync } from "node:fs";
import type { UnavoidableCost, SessionsReport } from "../../support/harness/hosts/disturbances/harm.ts";

/** For the `server` of a write whose client does not know it. */
export const UNKNOWN_SERVER = "";

/** The ids of the writes between episodes begin here, above those of the clients. */
export const FIRST_ID_AT_REST = 2_000_000_000;

/** A write that was acknowledged. `life` tells the starts of a server apart. */
export interface Write {
  kind: "write";
  /** The server to which the client has connected directly, or `connector`. */
  via: string;
  id: number;
  /** That of the first attempt. */
  sentMs: number;
  atMs: number;
  /** The same moment as `atMs`, by the clock that the servers have. */
  wallMs: number;
  server: string;
  life: string;
}

/** A read through the connector's writers' port that did not find the row `id`. */
export interface Miss {
  kind: "miss";
  /** Whether the session stays open and only reads, or was opened for this read. */
  session: "kept" | "fresh";
  server: string;
  id: number;
  sentMs: number;
  atMs: number;
}

/** What a session finds. A run changes only `changing`. */
export interface SessionSettings {
  zone: string;
  isolation: string;
  changing: string;
}

/** A new session, by the application's password and rule. */
export interface Login {
  kind: "login";
  via: string;
  server: string;
  sentMs: number;
  atMs: number;
  settings: SessionSettings;
}

/** What a server's database holds. */
export interface Contents {
  /** The writes whose rows are there, with the right values. */
  ids: number[];
  /** Of each table and view, and of the definitions of routines. */
  checksums: Record<string, string>;
}

/** `rex backup restore`. It has left a server with the rows `ids`, or has failed for the reason `why`. */
export type Recovery = { kind: "recovery"; atMs: number; host: string; toWallMs: number } & (
  | { ids: number[] }
  | { why: string }
);

export interface Sample {
  kind: "sample";
  atMs: number;
  host: string;
  /** Tells the starts of the agent or coordinator apart. */
  life: string;
  /** Without the pages of the programs' files, which the kernel loads and drops as it likes, and with what is swapped out. */
  rssKb: number;
  /** The live heap of a member's agent alone, if its metrics have answered. */
  heapKb?: number;
  descriptors: number;
  /** Without what automatic rebuilds have saved. */
  stateKb: number;
  /** Of how many automatic rebuilds the host has saved data. */
  savedRebuilds: number;
  /** All that its host's disk holds. */
  diskKb: number;
}

/** A webhook `problem-raised` or `problem-resolved` has arrived. A repeated delivery has the same `id`. */
export interface Alarm {
  kind: "alarm";
  atMs: number;
  id: string;
  to: "raised" | "resolved";
  code: string;
  member: string | null;
  severity: "critical" | "warning" | "info";
  detail: string;
}

export interface Span {
  fromWallMs: number;
  toWallMs: number;
}

/** What is checked of a line of `rex --json incidents`. */
export interface Reported {
  id: number;
  fromWallMs: number;
  durationMs: number;
  isAtMost: boolean;
  oldPrimary: string;
  cause: { code: string };
  loss: { verdict: string; window: Span | null; text: string };
}

/** So many failovers within the window are not delayed. */
interface Budget {
  failovers: number;
  windowMs: number;
}

export type Entry =
  | {
      kind: "start";
      engine: string;
      seed: number;
      time: string;
      members: string[];
      boundMs: number;
      /** Rows may be lost, if that is reported. */
      mayLose?: boolean;
      budget?: Budget;
      settings?: SessionSettings;
      /** Only for the pair: how often its agents poll at rest, and after how long a silent one is given up. */
      pair?: { pollMs: number; silentMs: number };
    }
  | Write
  | Login
  | Miss
  /** One client has had `count` more reads answered, including its misses. The other reads get no entry of their own. */
  | { kind: "reads"; atMs: number; count: number }
  /** A client has cancelled the slow write of the row `id`, or sends it again. */
  | { kind: "impatience"; atMs: number; act: "cancel" | "retry"; id: number }
  /** While nobody can write: whether a member shows the newest acknowledged rows. */
  | { kind: "copy"; atMs: number; server: string; isWhole: boolean }
  /** `rex config` was typed to give `changing` this value, or has reported success. */
  | { kind: "change"; atMs: number; value: string; isDone: boolean }
  /** A client's error, unless it repeats the last. The write may have been committed all the same. */
  | { kind: "error"; via: string; atMs: number; error: string; isRefusal?: boolean }
  /** `graceMs`: how much longer than L1's bound an outage may last from now on. `role`: what the host is at that time. */
  | { kind: "fault"; atMs: number; fault: string; host: string; graceMs: number; role?: string }
  /** A request on a connection of its own has ended, with this error or with none. */
  | { kind: "request"; atMs: number; error: string | null }
  /** The agents have sent so many requests to the coordinator since the last such entry, a second ago. */
  | { kind: "requests"; atMs: number; count: number }
  /** What the status page shows. Each of the `problems` is a code, a colon and the detail. */
  | { kind: "headline"; atMs: number; tone: string; headline: string; problems: string[] }
  /** What `why` says. */
  | { kind: "forecast"; atMs: number; successor: string | null; detail: string }
  /** Noted when all is well again. It began at `fromMs`. */
  | {
      kind: "disturbance";
      atMs: number;
      fromMs: number;
      name: string;
      ms: number;
      outageMs: number;
      cost: UnavoidableCost;
      seen: SessionsReport;
    }
  /** Noted at its end. `wasShown`: `ls` has named it as a problem. */
  | { kind: "child-fault"; atMs: number; fromMs: number; name: string; wasShown: boolean }
  | { kind: "repair"; atMs: number; fault: string; host: string }
  /** An operator's command, given as a fault, has failed. `mustWork`: no other fault has disturbed it. */
  | { kind: "refused"; atMs: number; why: string; mustWork?: boolean }
  /** What `backups` calls recoverable, and what should be. */
  | { kind: "windows"; atMs: number; shown: Span[]; wanted: Span }
  | Recovery
  | { kind: "person"; atMs: number; why: string }
  | Sample
  /** The receiver of webhooks has started. */
  | { kind: "listening"; atMs: number }
  | Alarm
  /** Between episodes: all is well, and alarms have had their time to be resolved. */
  | { kind: "well"; atMs: number }
  /** Before the end. `unobserved`: the times of which the coordinator says that it knows nothing. */
  | {
      kind: "incidents";
      atMs: number;
      incidents: Reported[];
      unobserved: Span[];
      resolutionMs?: number | undefined;
      availability?: (Span & { percent: number }) | null;
    }
  /** The clients stop writing. */
  | { kind: "end"; atMs: number; online: string[] }
  /** All rows of a server, after the end. */
  | ({ kind: "rows"; server: string } & Contents);

export function entriesOf<Kind extends Entry["kind"]>(history: readonly Entry[], kind: Kind) {
  return history.filter((entry): entry is Extract<Entry, { kind: Kind }> => entry.kind === kind);
}

export function readHistory(path: string): Entry[] {
  const lines = readFileSync(path, "utf8").trimEnd().split("\n");
  return lines.map((line, index) => {
    try {
      const entry = JSON.parse(line) as Entry;
      // Earlier runs compared no tables.
      if (entry.kind === "rows") entry.checksums ??= {};
      if (typeof entry.kind === "string") return entry;
    } catch {
      // Reported below.
    }
    throw new Error(`line ${index + 1} of ${path} is no entry of a history: name a run's history.jsonl`);
  });
}

/** The same clock in all processes of this machine. */
export function monotonicMs(): number {
  return Number(process.hrtime.bigint() / 1_000_000n);
}

export function clockOf(ms: number): string {
  return `${Math.floor(ms / 60_000)}:${String(Math.floor(ms / 1_000) % 60).padStart(2, "0")}`;
}
