/** The host's state before Interrex was installed. Setup records it once, and removal restores it. */
import { join } from "node:path";
import * as z from "zod";
import { readJsonIfReadable } from "#shared/io/read-file.ts";
import type { Host } from "./host.ts";

const zOriginalState = z.object({
  /** The server's own systemd unit, if it had one. */
  unit: z.string().nullable().default(null),
  /** Whether that unit started the server at boot. */
  wasEnabled: z.boolean().default(true),
  /** The settings in `postgresql.auto.conf`, some of which Interrex changes. */
  settings: z.array(z.object({ name: z.string(), value: z.string() })).default([]),
});

export type OriginalState = z.infer<typeof zOriginalState>;

export const beforeFile = (host: Host): string => join(host.configuration, "before.json");

/** Holds the networks of `--allow`, so that setup can write the same rules again. */
export const networksFile = (host: Host): string => join(host.configuration, "replica-networks");

/** Exists if setup has restricted PostgreSQL's socket, so that it restores those rules only where they were wanted. */
export const socketNoteFile = (host: Host): string => join(host.configuration, "socket-restricted");

/** Null if nothing was stored, or it cannot be read. */
export function readOriginalState(host: Host): OriginalState | null {
  return zOriginalState.safeParse(readJsonIfReadable(beforeFile(host))).data ?? null;
}

/**
 * Returns what started the server before Interrex. A server that the agent has started runs in the agent's unit, so
 * only `before.json` still names its original unit.
 */
export function originalStarter(host: Host, starter: Starter): Starter {
  const unit = starter.kind === "nobody" ? (readOriginalState(host)?.unit ?? null) : null;
  return unit === null ? starter : { kind: "unit", unit };
}

/** What starts a server when no agent does. */
export type Starter =
  /** Debian's and Ubuntu's cluster tools for PostgreSQL. The cluster's `start.conf` says whether they may start it. */
  | { kind: "debian"; version: string; cluster: string; startFile: string; unit: string }
  /** A service unit of its own. */
  | { kind: "unit"; unit: string }
  | { kind: "nobody" };
