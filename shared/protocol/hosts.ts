/** The HTTP API's schemas for the hosts of a dataservice: members, and hosts that run only a connector. */
import * as z from "zod";
import { STREAM_TAG } from "../domain/wire/limits.ts";
import { zAgentKeys } from "../domain/wire/host.ts";
import { zName, zEndpoint, zServerKey } from "../domain/wire/common.ts";

const zPriority = z.int().min(0).max(1_000);

/** `POST /v1/dataservices/{s}/members` */
export const zMemberToAdd = z.strictObject({
  name: zName,
  /** Between equally advanced candidates the higher priority wins. */
  priority: zPriority.default(100),
  /** The member replicates and serves readers, but is never promoted. */
  neverPrimary: z.boolean().default(false),
  site: zName.optional(),
});

/** `PATCH /v1/dataservices/{s}/members/{m}`: what is left out stays as it is. */
export const zMemberChange = z
  .strictObject({ priority: zPriority.optional(), neverPrimary: z.boolean().optional() })
  .refine((change) => Object.values(change).some((value) => value !== undefined), {
    error: "must change something: give priority, neverPrimary or both",
  });

/** `POST /v1/dataservices/{s}/members/{m}/replace` */
export const zReplacement = z.strictObject({
  /** Replace the host even if it still polls, or is an old primary that may still accept writes. */
  force: z.boolean().default(false),
});

export const zMemberConfiguration = z.strictObject({
  name: zName,
  priority: zPriority,
  neverPrimary: z.boolean(),
});

/** `GET /v1/dataservices/{s}/hosts` */
export const zHosts = z.strictObject({ members: z.array(zMemberConfiguration), routers: z.array(zName) });

/** `POST /v1/dataservices/{s}/routers` */
export const zRouterToAdd = z.strictObject({ name: zName, site: zName.optional() });

/** `PATCH /v1/dataservices/{s}/sites`: puts members and routers into a site, or with null into none. */
export const zSiteChange = z.strictObject({ site: zName.nullable(), hosts: z.array(zName).min(1).max(200) });

/**
 * `PATCH /v1/dataservices/{s}/routers/{r}`: the connector of any host. `drain` refuses new clients, `offline` also ends
 * open sessions.
 */
export const zConnectorOrder = z.strictObject({ order: z.enum(["online", "drain", "offline"]) });

/** The response to adding a host. The token for its agent is shown only here. */
export const zHostAdded = z.strictObject({ host: zName, token: z.string() });

export const zHostRemoved = z.strictObject({ removed: zName });

export type MemberChange = z.output<typeof zMemberChange>;
export type MemberConfiguration = z.output<typeof zMemberConfiguration>;
export type Hosts = z.output<typeof zHosts>;
export type HostAdded = z.output<typeof zHostAdded>;

// `GET /v1/dataservices/{s}/hosts/{host}`: what one host's agent may know of its dataservice before it polls. An agent
// ignores fields that it does not know, because a later coordinator may send more.

export const zHostView = z.object({
  host: zName,
  /** Whether the host has a database server, and not only a connector. */
  isMember: z.boolean(),
  /** Whether this member is never made the primary. Absent for a router. */
  isNeverPrimary: z.boolean().optional(),
  /** The coordinator's wall clock. */
  wallMs: z.number(),
  durability: z.enum(["async", "sync"]),
  /** The key with which the agents authenticate each other, the same as in each reply to a poll. */
  peerKey: z.string(),
  /**
   * The primary, or before the bootstrap the member that is to be the first one. Absent while there is none. In
   * `members` an old primary may still have the role `primary`.
   */
  primary: zName.optional(),
  /** The dataservice is only watched: setup changes nothing in a server. `primary` is then the one that is observed. */
  watched: z.literal(true).optional(),
  /** The members' database engine; absent until a member has reported. */
  engine: z.enum(["postgres", "mariadb", "mysql"]).optional(),
  /** The password of the replication login that `rex agent setup --join` creates. Only members get it. */
  replicationPassword: z
    .string()
    .regex(/^[0-9a-f]+$/)
    .optional(),
  /**
   * The agent settings of the host that this one replaces, and whether it had a backup timer. Absent once this host has
   * reported.
   */
  legacy: z.object({ keys: zAgentKeys, hasTimer: z.boolean() }).optional(),
  /** The value for `stream_tag`, if this member has replaced another host. */
  streamTag: z.string().regex(STREAM_TAG).optional(),
  members: z.array(
    z.object({
      member: zName,
      role: z.enum(["primary", "replica"]),
      /** Where clients and replicas reach its server; null until its agent has polled. */
      server: zEndpoint.nullable(),
      /** Where the other agents reach its agent; null if unknown. */
      agent: zEndpoint.nullable(),
      /** Its server's TLS key; absent until its agent has reported that. */
      key: zServerKey.optional(),
    }),
  ),
});

export type HostView = z.infer<typeof zHostView>;
