/**
 * The request and response bodies of the HTTP API, which operators, consoles and scripts exchange with the coordinator.
 */
import type { ReceivedCode } from "../domain/problems/meanings.ts";
import * as z from "zod";
import { SEVERITIES } from "../domain/problems/declare.ts";
import { type Settings, SETTING_KEYS, SETTINGS, type SettingRow } from "../domain/settings.ts";
import { type CommandName, OPERATOR_COMMANDS } from "../domain/commands.ts";
import { zBackupSummary } from "./backups.ts";
import { CONFIG_FIELDS } from "./config.ts";
import { zEndpoint, zName, zPosition } from "../domain/wire/common.ts";
import { zOtherManager } from "../domain/wire/host.ts";
import { zTransaction } from "../domain/wire/commands.ts";

const MAX_MS = 86_400_000;

/** The schema of one setting. It leaves `min` to `checkSettings`, whose error message also names the remedy. */
export function buildSettingSchema({ type, max, choices, meaning }: SettingRow): z.ZodType {
  const text = choices ? z.enum(choices) : z.string().max(1_000);
  const number = z
    .int()
    .min(0)
    .max(max ?? (type === "duration" ? MAX_MS : Number.MAX_SAFE_INTEGER));
  const schemas = {
    duration: number,
    size: number,
    count: number,
    boolean: z.boolean(),
    string: text,
    list: z.array(text).max(100),
  };
  return schemas[type].describe(meaning);
}

/** `GET /v1/dataservices/{s}/settings`: all settings in force. */
export const zSettingsInForce = z.strictObject(
  Object.fromEntries(SETTING_KEYS.map((key) => [key, buildSettingSchema(SETTINGS[key])])) as {
    [Key in keyof Settings]: z.ZodType<Settings[Key], Settings[Key]>;
  },
);

/**
 * `PATCH /v1/dataservices/{s}/settings`. An omitted setting stays unchanged, or gets its default when a dataservice is
 * created.
 */
export const zSettingsChange = zSettingsInForce
  .partial()
  .extend({
    tolerance: z.unknown().optional().describe("ignored, so that the output of `rex --json settings` can be sent back"),
  })
  .transform((body) => {
    const { tolerance: _ignored, ...change } = body;
    return change;
  });

export const zMemberSpec = z.strictObject({
  name: zName,
  /** Between equally advanced candidates the higher priority wins. */
  priority: z.int().min(0).max(1_000).default(100),
});

const zDurability = z.enum(["async", "sync"]);
const zChosenDurability = z
  .enum(["default", ...zDurability.options])
  .describe(
    "`default` is `sync` with one replica. Without any, the commits of a pair continue, and those of more members wait",
  );
/** With synchronous durability: how many replicas must acknowledge a commit, and what happens when fewer are left. */
const zSync = z.strictObject({
  k: z.int().min(1).max(14).default(1),
  onLoss: z.enum(["block", "degrade"]).default("block"),
});

/**
 * Cloudflare's location hints: western and eastern North America, South America, western and eastern Europe, and so on.
 */
export const zLocation = z
  .enum(["wnam", "enam", "sam", "weur", "eeur", "apac", "oc", "afr", "me"])
  .describe("Cloudflare starts no object in sam, afr and me, and takes a region nearby");

/** `POST /v1/dataservices` */
export const zCreate = z.strictObject({
  name: zName,
  members: z.array(zMemberSpec).min(1).max(15),
  /** The member that is, or becomes, the first primary. Needed unless the dataservice is watched. */
  primary: zName.optional(),
  /** Only watch the servers until the command `adopt`. Another cluster manager may still be in control. */
  watch: z.boolean().default(false),
  /** Hosts that run only a connector. */
  routers: z.array(zName).max(100).default([]),
  durability: zChosenDurability.default("default"),
  sync: zSync.optional(),
  /**
   * Set to recreate a dataservice whose members were bootstrapped before, after the coordinator's storage was lost. All
   * members must report first.
   */
  restored: z.boolean().default(false),
  /** The same as `settings.autoRejoin`. */
  autoRejoin: z.boolean().default(false),
  /** On Cloudflare: the region where the coordinator runs, which never changes. The default is the caller's region. */
  location: zLocation.optional(),
  settings: zSettingsChange.default({}),
});

/** The response to creating a dataservice. The agents' tokens are shown only here. */
export const zCreated = z.strictObject({
  name: zName,
  tokens: z.array(z.strictObject({ host: zName, token: z.string() })),
  /** Settings that were accepted although they contradict each other, with the remedy. Absent if there are none. */
  warnings: z.array(z.strictObject({ code: z.string(), detail: z.string(), remedy: z.string() })).optional(),
});

const zRole = z.enum(["primary", "replica"]);
const zState = z.enum(["online", "offline", "failed", "shunned"]);

export const zStateReason = z.discriminatedUnion("kind", [
  z.strictObject({ kind: z.literal("none") }),
  z.strictObject({ kind: z.literal("dataserver-stopped") }),
  z.strictObject({ kind: z.literal("manager-stopped") }),
  z.strictObject({ kind: z.literal("manually-failed") }),
  z.strictObject({ kind: z.literal("manually-shunned") }),
  z.strictObject({ kind: z.literal("failed-over-to"), to: zName }),
  z.strictObject({ kind: z.literal("diverged") }),
  z.strictObject({ kind: z.literal("needs-provision") }),
  z.strictObject({ kind: z.literal("identity-forked") }),
  z.strictObject({ kind: z.literal("log-lost") }),
  z.strictObject({ kind: z.literal("failsafe-shun") }),
  z.strictObject({ kind: z.literal("failover-aborted") }),
]);

/** The progress of rebuilding a member's data directory, and the estimated time left. Null means unknown. */
const zCopy = z.strictObject({
  member: zName,
  copiedBytes: z.int(),
  totalBytes: z.int().nullable(),
  leftMs: z.int().nullable(),
});

/** One operation: its kind, its progress and its transcript. */
export const zOperation = z.strictObject({
  op: z.int(),
  /**
   * The command that started the operation. `kind` is coarser, because it is limited to the values of the first
   * release.
   */
  command: z.string(),
  /** Only while the data directory of a member is being copied. */
  copy: zCopy.optional(),
  kind: z.enum([
    "founding",
    "failover",
    "reopening",
    "switch",
    "recover",
    "coordinator-restored",
    "set-policy",
    "set-durability",
    "datasource-fail",
    "datasource-shun",
    "datasource-welcome",
    "datasource-online",
    "datasource-offline",
    "datasource-recover",
  ]),
  requestedBy: z.enum(["automatic", "operator"]),
  /**
   * Who requested it: `admin`, or `operator:ID:LABEL`. Absent for automatic operations, and for those from before
   * version 0.3.
   */
  by: z.string().optional(),
  state: z.enum(["running", "succeeded", "failed"]),
  /** A stable code for the failure; empty otherwise. */
  code: z.string(),
  startedWallMs: z.number(),
  endedWallMs: z.number().nullable(),
  unconfirmed: z
    .array(zName)
    .optional()
    .describe("the hosts that have not confirmed their part; absent if there is none"),
  transcript: z.array(z.string()),
});

export const zProblemLine = z.strictObject({
  /** Null if the problem concerns the whole dataservice. */
  member: zName.nullable(),
  /** A stable code. */
  code: z.string() as z.ZodType<ReceivedCode>,
  /** Missing from the findings that the console adds itself. */
  severity: z.enum(SEVERITIES).optional(),
  detail: z.string(),
  remedy: z.string(),
  /** The console commands that the remedy names, and the values from which the texts were built. */
  commands: z.array(z.string()).optional(),
  facts: z
    .record(z.string(), z.union([z.string(), z.number(), z.boolean(), z.null(), z.array(z.string()).readonly()]))
    .optional(),
});

/** The agent's version at its last poll. Absent if it has not polled since the coordinator started. */
const zAgentVersion = z.string().optional();

/** `GET /v1/dataservices/{s}`: what `ls` shows. */
export const zStatus = z.strictObject({
  dataservice: zName,
  /** The coordinator's clock when it answered. */
  wallMs: z.number(),
  founded: z.boolean(),
  /**
   * What delays the bootstrap: the members that have not reported, or a blocker, as a stable code and as a sentence.
   */
  founding: z
    .strictObject({
      waitsFor: z.array(zName),
      obstacle: z
        .enum([
          "several-systems",
          "member-has-an-epoch",
          "another-member-is-writable",
          "another-member-is-unclear",
          "primary-not-running",
          "another-member-is-ahead",
          "commits-would-wait",
          "server-id-reset",
          "not-synchronous",
          "host-only-watches",
        ])
        .nullable(),
      members: z.array(zName),
      detail: z.string(),
    })
    .nullable(),
  policy: z.enum(["automatic", "manual", "maintenance"]),
  epoch: z.int(),
  primary: zName.nullable(),
  /**
   * Present if clients cannot write, or if a report that would confirm that they can is overdue. It is the code that an
   * incident would have as its cause. Missing from a coordinator that another has superseded.
   */
  writesInDoubt: z.string().optional(),
  coordinator: z.strictObject({
    name: z.string(),
    state: z.enum(["online", "restoring", "restored"]),
    /**
     * Present only while this coordinator makes no decisions because another copy of it exists. `state` is `restoring`
     * then.
     */
    standing: z.enum(["taking-over", "superseded", "standby"]).optional(),
    /** This coordinator's own address. Present only with `standby`. */
    url: z.string().optional(),
    /**
     * Present only if this coordinator is the active one and has a standby. `online` means that the standby has a
     * current copy of its state. `unknownTo` lists the hosts that lack the standby's address.
     */
    standby: z
      .strictObject({ url: z.string(), state: z.enum(["online", "missing"]), unknownTo: z.array(zName) })
      .optional(),
    /** The address of the other coordinator of the pair. Present only with `standing`. */
    otherUrl: z.string().optional(),
    generation: z.int(),
    version: z.string().optional(),
  }),
  /**
   * The lease that was granted last; null if there is none. `leftMs` is the time left by the coordinator's count, and
   * null while the lease does not expire.
   */
  lease: z.strictObject({ member: zName, epoch: z.int(), ttlMs: z.number(), leftMs: z.number().nullable() }).nullable(),
  /**
   * The replicas that must acknowledge a commit. `settled` means that this set is in force and no older one is left, so
   * a failover needs to consult only these replicas.
   */
  durability: z.strictObject({
    /**
     * The guaranteed durability (`mode`), and the one that it is being changed to (`goal`). They are equal unless a
     * change is running.
     */
    mode: zDurability,
    goal: zDurability,
    k: z.int(),
    members: z.array(zName),
    settled: z.boolean(),
    onLoss: zSync.shape.onLoss
      .unwrap()
      .optional()
      .describe("with `sync`: whether commits wait while too few replicas are left"),
    counted: z.array(zName).optional().describe("with the default durability: the members whose number it follows"),
    /** Why it is not confirmed that commits wait for replicas: something is `broken`, or the primary is `unseen`. */
    doubt: z.strictObject({ kind: z.enum(["broken", "unseen"]), detail: z.string() }).optional(),
  }),
  /** The operation under way. */
  operation: z
    .strictObject({
      op: z.int(),
      kind: z.string(),
      step: z.string(),
      /** Text for people that completes "It waits for". */
      waitsFor: z.string().optional(),
      canCancel: z.boolean().optional(),
      /** The open transactions that a switch waits for, as they were when the wait began. */
      transactions: z.strictObject({ count: z.int(), oldest: z.array(zTransaction) }).optional(),
      copy: zCopy.optional(),
    })
    .nullable(),
  datasources: z.array(
    z.strictObject({
      member: zName,
      role: zRole,
      state: zState,
      reason: zStateReason,
      /** The exact code of the reason. `reason` is coarser, because it is limited to the values of the first release. */
      cause: z.string(),
      status: z.enum(["ok", "diminished", "warn", "critical", "shunned"]),
      /**
       * Set if this coordinator gets no polls from this member, and cannot tell whether it has failed. `state` is then
       * only the stored value.
       */
      isUnknown: z.literal(true).optional(),
      /** Since when the member is in this state, by the coordinator's wall clock. */
      sinceWallMs: z.number(),
      position: zPosition.nullable(),
      /** How much of the log is applied, as a display number; null if unknown. */
      progress: z.number().nullable(),
      latencyMs: z.number().nullable(),
      /** The agent observed the reported values after this time, on the coordinator's clock. */
      observedAfterWallMs: z.number().nullable(),
      writable: z.boolean(),
      endpoint: zEndpoint.nullable(),
      manager: z.strictObject({ state: z.enum(["online", "stopped"]), version: zAgentVersion }),
      replicator: z.strictObject({
        role: zRole,
        state: z.enum(["online", "synchronizing", "offline", "degraded", "unknown"]),
        upstream: zName.nullable(),
        /** Present from the command `replicator-offline` until `replicator-online` has been carried out. */
        order: z.enum(["stopping", "offline", "starting"]).optional(),
      }),
      dataserver: z.strictObject({
        state: z.enum(["online", "stopped", "unknown"]),
        engine: z.string(),
        version: z.string(),
      }),
      /**
       * PostgreSQL's logical replication slots. For a replica these are only the copies of its primary's slots. Absent
       * if unknown.
       */
      logicalSlots: z.array(z.string()).optional(),
      connections: z.strictObject({ created: z.int(), active: z.int() }),
      tags: z.array(z.string()),
    }),
  ),
  /**
   * The primary's sessions that are known to bypass the connectors: at least `count` of the `total` from `address`, which
   * is empty for the Unix socket. Absent if none is known.
   */
  directSessions: z
    .array(z.strictObject({ address: z.string(), users: z.string(), count: z.int(), total: z.int() }))
    .optional(),
  routers: z.array(
    z.strictObject({
      name: z.string(),
      host: zName,
      pid: z.int(),
      version: zAgentVersion,
      state: z.enum(["online", "offline", "on-hold"]),
      created: z.int(),
      active: z.int(),
      /** The sessions by the member that serves them. */
      targets: z.array(z.strictObject({ member: zName, created: z.int(), active: z.int() })),
      /** Whether the connector has `keep_sessions`. This and `wouldCut` are absent while its host is silent. */
      keepsSessions: z.boolean().optional(),
      /**
       * The open sessions that a switch would cut, as far as the connector knows without querying them. A switch may
       * cut more.
       */
      wouldCut: z
        .array(
          z.strictObject({
            /**
             * The reason as a switch's transcript gives it, or `not-kept` without `keep_sessions`. Newer agents may
             * report other reasons.
             */
            reason: z.string(),
            count: z.int(),
            /** For readers on a replica: only a switch to this member cuts them. */
            target: zName.optional(),
            detail: z.string(),
            remedy: z.string(),
          }),
        )
        .optional(),
      /**
       * How many of the writers' open sessions would survive a failover that loses nothing, if they were idle, and why
       * the others would not. Absent if the connector keeps no sessions in a failover, and while its host is silent.
       */
      failover: z
        .strictObject({ kept: z.int(), cut: z.array(z.strictObject({ reason: z.string(), count: z.int() })) })
        .optional(),
    }),
  ),
  /** The problems and their remedies, the most urgent first. */
  problems: z.array(zProblemLine),
  /** Only with `?accepts=true`: the common commands that would succeed now without force, in the console's syntax. */
  accepts: z.array(z.string()).optional(),
  /**
   * Present only while the dataservice is watched. `founded` is false then, and `primary` and the datasources show what
   * is observed.
   */
  watch: z
    .strictObject({
      /** The members that accept writes. More than one is a split brain, and `primary` is null then. */
      writable: z.array(zName),
      /** The other manager on each member's host. */
      managers: z.array(zOtherManager.omit({ remedy: true }).extend({ member: zName })),
      /**
       * How often the primary was lost or moved while the dataservice was watched. A loss counts once a server accepts
       * writes again.
       */
      losses: z.int(),
      /** The problems for which `adopt` would be refused now. Force overrides `manager-unseen`. */
      lacks: z.array(zProblemLine),
    })
    .optional(),
  /** Only once a host names a backup tool. */
  backups: zBackupSummary.optional(),
  /** Present only if a host has a site. The active site is that of the present or last primary. */
  sites: z
    .array(z.strictObject({ name: zName, isActive: z.boolean(), members: z.array(zName), routers: z.array(zName) }))
    .optional(),
});

const zPolicy = z.enum(["automatic", "manual", "maintenance"]);
/**
 * `PUT /v1/dataservices/{s}/durability`: the same as the command `set-durability`. The operation ends when all
 * processes of the primary's server were seen to use the new setting. Give `sync` only with `sync`.
 */
export const zDurabilityChange = z.strictObject({ durability: zChosenDurability, sync: zSync.optional() });

/** What a failover to a site would lose: its best candidate is known to lack this much log. */
export const zShownLoss = z.strictObject({
  member: zName,
  bytes: z.int().min(0),
  unit: z.literal("transactions").optional(),
});

/** The response header that lists the hosts which have not confirmed a change of settings, separated by commas. */
export const UNCONFIRMED_HEADER = "Interrex-Unconfirmed";
/** Stands in that list if a takeover would undo the change. No host can have this name. */
export const UNCONFIRMED_STANDBY = "the standby";

/** The fields that commands can take. */
const zFields = zDurabilityChange.extend({
  member: zName,
  to: zName.optional(),
  site: zName.optional().describe("instead of `to`: the best member of this site"),
  acceptLoss: z
    .union([z.boolean(), zShownLoss])
    .optional()
    .describe(
      "acknowledged writes may be lost; unlike force it asserts nothing. The `loss` of a refusal accepts that loss and no greater one; true accepts what is known when the command arrives",
    ),
  from: zName.optional(),
  op: z.int().min(1).optional().describe("the operation that is meant"),
  force: z.boolean().default(false),
  policy: zPolicy,
  drainMs: z
    .int()
    .min(0)
    .max(MAX_MS)
    .nullable()
    .optional()
    .describe("how long open sessions may continue; null: without a limit"),
  version: z.int().min(10).max(999).describe("the major version of PostgreSQL"),
  check: z.boolean().default(false).describe("only check the hosts, and rehearse"),
  onlyPending: z.boolean().default(false).describe("only servers with settings that wait for a restart"),
  ...CONFIG_FIELDS,
  inPlace: z
    .boolean()
    .optional()
    .describe(
      "for a disk without room for a clone: `recover` rewinds PostgreSQL, and `provision` first deletes the old data",
    ),
  noKill: z.boolean().optional().describe("the switch fails where it would terminate an open transaction"),
});

type CommandsOf<Fields> = {
  [Name in CommandName]: { command: Name } & Pick<
    Fields,
    (typeof OPERATOR_COMMANDS)[Name]["takes"][number] & keyof Fields
  >;
}[CommandName];

const zCommands = Object.entries(OPERATOR_COMMANDS).map(([name, { takes, summary }]) => {
  const fields = Object.fromEntries(takes.map((field) => [field, zFields.shape[field]]));
  return z.strictObject({ command: z.literal(name), ...fields }).describe(summary);
});

/** `POST /v1/dataservices/{s}/commands` */
export const zOperatorCommand = z.discriminatedUnion(
  "command",
  zCommands as [(typeof zCommands)[number]],
) as unknown as z.ZodType<CommandsOf<z.output<typeof zFields>>, CommandsOf<z.input<typeof zFields>>>;

/** `PUT /v1/dataservices/{s}/policy`: the same as the command `set-policy`. */
export const zPolicyChange = z.strictObject({ policy: zPolicy });

/** The body of a 202 response: the operation that was started, whose progress the client can follow. */
export const zAccepted = z.strictObject({ operation: zOperation });

/** One entry of the event log. */
export const zEvent = z.strictObject({
  id: z.int(),
  wallMs: z.number(),
  kind: z.string(),
  data: z.record(z.string(), z.unknown()),
  /**
   * The event as a sentence, its topic, and whether it is only an internal step of the protocol. All exist since
   * version 0.3.
   */
  text: z.string().optional(),
  topic: z.string().optional(),
  isInternal: z.boolean().optional(),
});
/** The `cursor` that gives the next page of a list; null on the last one. */
const zNext = z.int().nullable().optional();

export const zEvents = z.strictObject({ events: z.array(zEvent), last: z.int(), next: zNext });

/** The newest operations first. */
export const zOperations = z.strictObject({ operations: z.array(zOperation), next: zNext });

/** One measurement for charts. */
const zSample = z.strictObject({
  wallMs: z.number(),
  primary: zName.nullable(),
  /** Where the primary's log ends. Its growth shows the write rate. */
  logBytes: z.number().nullable(),
  /** How old the data of each replica is; null if unknown. */
  latencyMs: z.record(zName, z.number().nullable()),
});
/** `GET /v1/dataservices/{s}/samples` */
export const zSamples = z.strictObject({ samples: z.array(zSample) });

/** `GET /v1/dataservices`: the existing dataservices by name, and the most recently deleted ones. */
export const zDataservices = z.strictObject({
  dataservices: z.array(z.strictObject({ name: zName, createdWallMs: z.number() })),
  deleted: z.array(
    z.strictObject({ name: zName, deletedWallMs: z.number(), by: z.string(), hadPrimary: zName.nullable() }),
  ),
});

/** The name that people give a token. The event log shows it. */
const zLabel = z
  .string()
  // Some keyboards and file systems write an umlaut as two code points.
  .normalize("NFC")
  .regex(/^[\p{L}\p{N}](?:[\p{L}\p{M}\p{N} ._@+'’-]{0,62}[\p{L}\p{M}\p{N}])?$/u, {
    error: "must be 1 to 64 letters, digits and . _ @ + ' - or spaces between them",
  });

/** `POST /v1/dataservices/{s}/tokens` */
export const zTokenSpec = z.discriminatedUnion("kind", [
  z.strictObject({ kind: z.literal("operator"), label: zLabel.optional() }),
  z.strictObject({ kind: z.literal("viewer"), label: zLabel.optional() }),
  /** A host can have two valid tokens, so that the second can replace the first. */
  z.strictObject({ kind: z.literal("agent"), host: zName }),
]);

export const zToken = z.strictObject({
  id: z.string(),
  kind: z.enum(["operator", "viewer", "agent"]),
  /** The host that an agent's token speaks for; null for tokens of people. */
  host: zName.nullable(),
  label: z.string().nullable(),
  createdWallMs: z.number(),
  /** Set for the token of a join line that no agent has used yet. */
  expiresWallMs: z.number().optional(),
});
export const zTokens = z.strictObject({ tokens: z.array(zToken) });
/** The response to creating a token. The token's text is shown only here. */
export const zTokenCreated = zToken.extend({ token: z.string() });

/** The format of the messages, which depends on the receiver. `standard` follows Standard Webhooks. */
const zWebhookTemplate = z.enum(["standard", "slack", "pagerduty", "teams", "heartbeat"]);

/** `POST /v1/dataservices/{s}/webhooks` */
export const zWebhookSpec = z.strictObject({
  url: z.string().min(1).max(2_000),
  /** If omitted, it is derived from the URL and `routingKey`. */
  template: zWebhookTemplate.optional(),
  /** PagerDuty only: the integration key of the service to alert. */
  routingKey: z
    .string()
    .regex(/^[A-Za-z0-9_-]{8,128}$/, { error: "must be an integration key: letters and digits" })
    .optional(),
  /** Standard only: the kinds of events to deliver; all if left out. */
  events: z.array(z.string().max(64)).min(1).max(200).optional(),
  /** A secret of Standard Webhooks, 24 to 64 bytes. The coordinator generates one if it is left out. */
  secret: z
    .string()
    .regex(/^whsec_(?=.{32,88}$)(?:[A-Za-z0-9+/]{4})+(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/, {
      error: "must be whsec_ and the base64 of 24 to 64 random bytes",
    })
    .optional(),
});

export const zWebhook = z.strictObject({
  id: z.string(),
  url: z.string(),
  /** Null for all kinds. */
  events: z.array(z.string()).nullable(),
  createdWallMs: z.number(),
  template: zWebhookTemplate,
  /** When the receiver responded that it wants no more messages; null while the webhook is enabled. */
  disabledWallMs: z.number().nullable(),
});
export const zWebhooks = z.strictObject({ webhooks: z.array(zWebhook) });
/** The response to creating a webhook. Its secret is shown only here. */
export const zWebhookCreated = zWebhook.extend({ secret: z.string() });

/** One event on its way to one webhook. */
export const zDelivery = z.strictObject({
  n: z.int(),
  eventId: z.int(),
  /** The event's kind. */
  type: z.string(),
  /** A delivery is `dead` after its last attempt has failed. Only a manual retry sends it again. */
  state: z.enum(["pending", "delivered", "dead"]),
  tries: z.int(),
  createdWallMs: z.number(),
  nextTryWallMs: z.number().nullable(),
  endedWallMs: z.number().nullable(),
  lastError: z.string().nullable(),
});
/**
 * `pending` is in the order of delivery, oldest first, and the others are newest first. Only a request for a single
 * state is paginated.
 */
export const zDeliveries = z.strictObject({
  pending: z.array(zDelivery),
  delivered: z.array(zDelivery),
  dead: z.array(zDelivery),
  next: zNext,
});

/** How many dead deliveries are pending again. */
export const zRetried = z.strictObject({ retried: z.int() });

export type SettingsChange = z.infer<typeof zSettingsChange>;
export type SettingsInForce = z.infer<typeof zSettingsInForce>;
export type Create = z.infer<typeof zCreate>;
export type Created = z.infer<typeof zCreated>;
export type Status = z.infer<typeof zStatus>;
export type DatasourceStatus = Status["datasources"][number];
export type Operations = z.infer<typeof zOperations>;
export type OperationStatus = z.infer<typeof zOperation>;
export type DurabilityChange = z.infer<typeof zDurabilityChange>;
export type OperatorCommand = z.infer<typeof zOperatorCommand>;
export type Dataservices = z.infer<typeof zDataservices>;
export type TokenSpec = z.infer<typeof zTokenSpec>;
export type TokenLine = z.infer<typeof zToken>;
export type TokenCreated = z.infer<typeof zTokenCreated>;
export type WebhookSpec = z.infer<typeof zWebhookSpec>;
export type WebhookTemplate = z.infer<typeof zWebhookTemplate>;
export type WebhookLine = z.infer<typeof zWebhook>;
export type WebhookCreated = z.infer<typeof zWebhookCreated>;
export type Retried = z.infer<typeof zRetried>;
export type Delivery = z.infer<typeof zDelivery>;
export type Deliveries = z.infer<typeof zDeliveries>;
export type EventLine = z.infer<typeof zEvent>;
export type Events = z.infer<typeof zEvents>;
export type Sample = z.infer<typeof zSample>;
export type Samples = z.infer<typeof zSamples>;

/** A command as it is sent; `force` is false by default. */
export type CommandRequest = z.input<typeof zOperatorCommand>;
