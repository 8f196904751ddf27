/** `GET /v1/dataservices/{s}/readiness`: whether a failover would succeed now, and what it would do. */
import * as z from "zod";
import { zProblemLine } from "./api.ts";
import { zBackupSummary } from "./backups.ts";
import { zTolerance } from "./tolerance.ts";
import { zName } from "../domain/wire/common.ts";

const zFinding = zProblemLine.extend({
  /** With the code `host-check`: the name of that line in `rex agent --check`. */
  check: z.string().optional(),
});

export const zReadiness = z.strictObject({
  dataservice: zName,
  /** True if nothing would stop or hurt a failover. `findings`, the list of such problems, is then empty. */
  ready: z.boolean(),
  /**
   * The dataservice is only watched. `findings` then includes what blocks `adopt`, and the other fields describe the
   * state after an adoption.
   */
  isWatched: z.literal(true).optional(),
  /** The address of the standby coordinator, if there is one. */
  standby: z.string().optional(),
  /** Only once a host names a backup tool. */
  backups: zBackupSummary.optional(),
  /**
   * How long a disturbance the timing settings tolerate. It never affects `ready` or `findings`. Absent before version
   * 0.5.
   */
  tolerance: zTolerance.optional(),
  /**
   * The member that would be promoted automatically if the primary failed now. Null if there is none, and `code` then
   * says why.
   */
  successor: zName.nullable(),
  code: z.string(),
  detail: z.string(),
  remedy: z.string(),
  members: z.array(
    z.strictObject({
      member: zName,
      /** The `successor` would be elected. A `candidate` is eligible, but ranks behind it. */
      verdict: z.enum(["primary", "successor", "candidate", "excluded"]),
      /** Why it cannot be elected, as a stable code; empty if it can. */
      code: z.string(),
      detail: z.string(),
      remedy: z.string(),
    }),
  ),
  /** The most urgent first. */
  findings: z.array(zFinding),
  /**
   * The warnings from the hosts' checks, and the hosts whose check is old or missing. Both are absent before version
   * 0.3.
   */
  warnings: z.array(zFinding).optional(),
  checks: z
    .array(
      z.strictObject({
        host: zName,
        /** The time since its last check began; null if there was none. */
        ageMs: z.number().nullable(),
        /** Whether a requested check is still outstanding. */
        isPending: z.boolean(),
      }),
    )
    .optional(),
});

export type Readiness = z.infer<typeof zReadiness>;

/** The code of the check that a host can reach the standby coordinator. */
export const STANDBY_CHECK = "standby-coordinator";
