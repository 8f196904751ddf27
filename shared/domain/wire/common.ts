/** The parts that several messages share. */
import * as z from "zod";
import type { Clocks } from "../clocks.ts";
import { NAME_PATTERN, NAME_RULE } from "../names.ts";
import type { Position } from "../position.ts";

export const zName = z.string().regex(NAME_PATTERN, { error: `must be ${NAME_RULE}` });
export const zNames = z.array(zName).max(100);
export const zCount = z.int().min(0);
/** A flag that is left out unless it is set. */
export const zSet = z.literal(true).optional();
export const zText = (max: number): z.ZodString => z.string().max(max);
export const zId = zText(100).min(1);
export const zMark = zText(200);

/** Timelines as PostgreSQL counts them: 32 bits, from 1. */
export const zTimeline = z.int().min(1).max(0xffff_ffff);
export const zLsn = z
  .string()
  .regex(/^[0-9A-Fa-f]{1,8}\/[0-9A-Fa-f]{1,8}$/, { error: "must be an LSN such as 0/3000060" });
export const zEngine = z.enum(["postgres", "mariadb", "mysql"]);

export type LogPoint = z.infer<typeof zLogPoint>;
export const zLogPoint = z.strictObject({ timeline: zTimeline, lsn: zLsn });

export const zPosition = z.strictObject({
  engine: zEngine,
  systemId: z.string().regex(/^[0-9]{1,20}$/),
  timeline: zTimeline,
  lsn: zLsn,
  history: z.array(z.strictObject({ timeline: zTimeline, endLsn: zLsn })).max(1_000),
  own: zText(64).min(1).optional(),
}) satisfies z.ZodType<Position>;

export const zClocks = z.strictObject({
  monoMs: z.number(),
  bootMs: z.number(),
  wallMs: z.number(),
}) satisfies z.ZodType<Clocks>;

/** Where clients and replicas reach a server. */
export type Endpoint = z.infer<typeof zEndpoint>;
export const zEndpoint = z.strictObject({ host: zText(255).min(1), port: z.int().min(1).max(65_535) });

export type Upstream = z.infer<typeof zUpstream>;
export const zUpstream = z.strictObject({ member: zName, ...zEndpoint.shape });

/** Another agent of the dataservice. */
export type Peer = z.infer<typeof zPeer>;
export const zPeer = z.strictObject({ host: zName, endpoint: zEndpoint });

/** The TLS key of a server, as its own agent sees it. */
export type ServerKey = z.infer<typeof zServerKey>;
export const zServerKey = z.strictObject({
  /** The SHA-256 of the public key. It is null if the server has no TLS. */
  hash: z.base64url().length(43).nullable(),
  /** Setup has made the certificate, so the applications were written for a server without TLS. */
  isFromSetup: z.boolean(),
});

/**
 * The replicas of which `k` must acknowledge each commit. If `k` is 0, commits are asynchronous. Within a dataservice
 * `version` only grows, and is never reused.
 */
export type SyncSet = z.infer<typeof zSyncSet>;
export const zSyncSet = z.strictObject({ version: zCount, k: zCount, members: zNames });

/**
 * The number that a coordinator chose when it took over from another, with its signature. Agents obey the coordinator
 * with the highest number. Spec: ONE-2
 */
export type SignedInstallation = z.infer<typeof zInstallation>;
export const zInstallation = z.strictObject({ number: zCount, mac: zText(128) });

export type CoordinatorAddress = z.infer<typeof zAddress>;
export const zAddress = z.strictObject({
  url: z.url({ protocol: /^https?$/ }).max(2_048),
  /** The certificates of the coordinator's CA, as PEM; null for a public CA, and for plain http. */
  ca: zText(65_536).nullable(),
});

/** The addresses that agents poll. `id` is that of the pair of coordinators. */
export type Coordinators = z.infer<typeof zCoordinators>;
export const zCoordinators = z.strictObject({ id: zCount, addresses: z.array(zAddress).max(2) });
