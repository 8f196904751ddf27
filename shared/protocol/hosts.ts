/** The HTTP API's forms for the hosts of a dataservice: members, and hosts that carry only a connector. */
import * as z from "zod";
import { STREAM_TAG } from "../domain/successor.ts";
import { zAgentKeys, zName, zEndpoint } from "./wire.ts";

const zPriority = z.int().min(0).max(1_000);

/** `POST /v1/dataservices/{s}/members` */
export const zMemberToAdd = z.strictObject({
  name: zName,
  /** The higher wins a tie between equally advanced candidates. */
  priority: zPriority.default(100),
  /** It replicates and can be read from, and is never made the primary. */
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
  /** Also a host that is still heard, or a former primary that may still accept writes. */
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

/** The only time that the token of the new host's agent is shown. */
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
  /** Whether the host has a database server; one that carries only a connector has none. */
  isMember: z.boolean(),
  /** Whether this member is never made the primary. Absent for a router, and from an earlier coordinator. */
  isNeverPrimary: z.boolean().optional(),
  /** The coordinator's wall clock. */
  wallMs: z.number(),
  durability: z.enum(["async", "sync"]),
  /** The key of the peer channel, as each reply to a poll has it. Absent from an earlier coordinator. */
  peerKey: z.string().optional(),
  /** The primary, or the first one before the bootstrap; absent while there is none. A former one may still have that role. */
  primary: zName.optional(),
  /** The dataservice is only watched: setup changes nothing in a server. `primary` is then the one that is observed. */
  watched: z.literal(true).optional(),
  /** What the members' servers are; absent until one has reported. */
  engine: z.enum(["postgres", "mariadb", "mysql"]).optional(),
  /** For the login that `rex agent setup --join` makes for replicas; only members get it. */
  replicationPassword: z
    .string()
    .regex(/^[0-9a-f]+$/)
    .optional(),
  /** What the host had that this one replaces; absent once this one has reported. */
  legacy: z.object({ keys: zAgentKeys, hasTimer: z.boolean() }).optional(),
  /** For `stream_tag` of a member that has replaced another host. */
  streamTag: z.string().regex(STREAM_TAG).optional(),
  members: z.array(
    z.object({
      member: zName,
      role: z.enum(["primary", "replica"]),
      /** Where clients and replicas reach its server; null until its agent was heard. */
      server: zEndpoint.nullable(),
      /** Where the other agents reach its agent; null if unknown. */
      agent: zEndpoint.nullable(),
    }),
  ),
});

export type HostView = z.infer<typeof zHostView>;
