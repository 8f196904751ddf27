/** What the host was like before Interrex: setup writes it once, and removal restores it. */
import { join } from "node:path";
import * as z from "zod";
import { readJsonIfReadable } from "#shared/io/read-file.ts";
import type { Host } from "./host.ts";

const zBefore = z.object({
  /** The server's own unit, if it had one. */
  unit: z.string().nullable().default(null),
  /** Whether that unit started the server with the host. */
  wasEnabled: z.boolean().default(true),
  /** `postgresql.auto.conf`: Interrex changes some of these settings. */
  settings: z.array(z.object({ name: z.string(), value: z.string() })).default([]),
});

export type Before = z.infer<typeof zBefore>;

export const beforeFile = (host: Host): string => join(host.configuration, "before.json");

/** Null if nothing was stored, or it cannot be read. */
export function readBefore(host: Host): Before | null {
  return zBefore.safeParse(readJsonIfReadable(beforeFile(host))).data ?? null;
}

/** A server that the agent has started runs in the agent's unit. Only the stored note names its earlier unit. */
export function ownStarter(host: Host, starter: Starter): Starter {
  const unit = starter.kind === "nobody" ? (readBefore(host)?.unit ?? null) : null;
  return unit === null ? starter : { kind: "unit", unit };
}

/** What starts a server when no agent does. */
export type Starter =
  /** Debian's and Ubuntu's tools for PostgreSQL; the cluster's `start.conf` says whether they may. */
  | { kind: "debian"; version: string; cluster: string; startFile: string; unit: string }
  /** A service unit of its own. */
  | { kind: "unit"; unit: string }
  | { kind: "nobody" };
