/** Faults in the product that show that each check can fail. */
import { execFileSync } from "node:child_process";
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { EngineName } from "#shared/domain/position.ts";
import { ROOT } from "../../support/harness/hosts/page.ts";
import { plant, type Patch } from "../mutants/fault.ts";
import type { Check } from "./check.ts";

export interface Planted {
  patches: Omit<Patch, "id">[];
  /** PostgreSQL, unless it says otherwise. */
  engine?: EngineName;
  /** Three, unless it says otherwise. */
  members?: "2";
  /** The episode and the time that bring it out. */
  only: string[];
  minutes: number;
}

const COMMITS_WAIT_FOR_NOBODY = [
  {
    file: "agent/engine/postgres/replication/sync.ts",
    search: "await untilShown(context, value);",
    replace:
      'writeSetting(dataDirectory, { name: "synchronous_commit", value: "local" }); await untilShown(context, value);',
  },
  { file: "agent/engine/postgres/probe/facts.ts", search: "|remote_apply)", replace: "|remote_apply|local)" },
];

const LEASE_LASTS_TOO_LONG = {
  file: "shared/core/member/step.ts",
  search: "{ epoch, ttlMs, base: sent,",
  replace: "{ epoch, ttlMs: ttlMs * 4, base: sent,",
};

const LEASE_ENDS_EARLY = { ...LEASE_LASTS_TOO_LONG, replace: "{ epoch, ttlMs: Math.ceil(ttlMs / 3), base: sent," };

const HANGING_PRIMARY_STAYS = {
  file: "shared/core/cluster/failover/stalled-commit.ts",
  search: ">= ctx.durable.settings.stallMs",
  replace: ">= Infinity",
};

const NOBODY_REJOINS = {
  file: "shared/core/cluster/operations/rejoin.ts",
  search: "if (!next) return;",
  replace: "if (!next || ctx.live.at > 0) return;",
};

const POLLS_LEAK = {
  file: "agent/member/coordinator/client.ts",
  search: "const pollRequest = { poll,",
  replace: 'require("node:fs").openSync("/dev/null"); const pollRequest = { poll,',
};

const NOTHING_IS_RAISED = {
  file: "shared/core/cluster/problems/raised.ts",
  search: 'review.events.push({ kind: "problem-raised", ...problem, remedy });',
  replace: "void remedy;",
};

const NOTHING_IS_RESOLVED = {
  file: "shared/core/cluster/problems/raised.ts",
  search: 'events.push({ kind: "problem-resolved"',
  replace: 'events.slice().push({ kind: "problem-resolved"',
};

const COPY_EMPTIES_A_TABLE = {
  file: "agent/engine/mariadb/copy.ts",
  search: "await removeSecrets(job, copyDirectory);",
  replace: `await removeSecrets(job, copyDirectory); await job.run(["find", copyDirectory, "-name", "lookup.CSV", "-exec", "truncate", "-s0", "{}", "+"]);`,
};

const REPLAY_ENDS_EARLY = {
  file: "agent/backup/postgres/recovery/replay.ts",
  search: "recovery_target_time: formatRecoveryTime(target)",
  replace: "recovery_target_time: formatRecoveryTime(target - 500)",
};

const NO_GAP_IS_CLOSED = {
  file: "agent/backup/postgres/gaps.ts",
  search: "if (!archive) return initialHoles;",
  replace: "if (!archive || initialHoles.length > 0) return [];",
};

const SOUND_TABLES_ARE_DAMAGED = {
  file: "agent/backup/postgres/recovery/check.ts",
  search: "fault := NULL;",
  replace: "fault := CASE WHEN r.amname = 'brin' THEN 'unknown index' END;",
};

const ANY_RULES_PASS = {
  file: "agent/engine/postgres/config/logins.ts",
  search: "if (worse === undefined) continue;",
  replace: 'if (worse === undefined || login.who === "client") continue;',
};

const UNDO_CHANGES_NOTHING = {
  file: "shared/core/cluster/config/requests.ts",
  search: "current, request) : previous;",
  replace: "current, request) : previous && current;",
};

const NOBODY_IS_FORECAST = {
  file: "worker/http/routes/readiness.ts",
  search: "unwrap(await coordinator(c, s).readiness(c.var.caller))",
  replace: "{ ...unwrap(await coordinator(c, s).readiness(c.var.caller)), successor: null }",
};

const ALWAYS_GREEN = {
  file: "worker/web/verdict.ts",
  search: "): WriteVerdict {\n  const { primary, dataservice,",
  replace:
    '): WriteVerdict {\n  if (status.founded) return { tone: "good", headline: "" };\n  const { primary, dataservice,',
};

const ANY_PROBLEM_IS_AN_OUTAGE = {
  ...NOTHING_IS_RAISED,
  replace:
    'review.events.push({ kind: "problem-raised", ...problem, code: "commits-wait", severity: "critical", remedy });',
};

const ECONOMY_POLLS_OFTEN = { file: "shared/domain/timing.ts", search: "pollMs: 6_000,", replace: "pollMs: 1_000," };

const DEGRADES_LATE = {
  file: "shared/domain/settings.ts",
  search: 'degradeMs: {\n    type: "duration",\n    default: 12_000,',
  replace: 'degradeMs: {\n    type: "duration",\n    default: 25_000,',
};

const NOBODY_RESUMES = {
  file: "shared/core/member/resuming.ts",
  search: "members.length > 1",
  replace: "members.length > 9",
};

const EVERY_SET_IS_DOUBTED = {
  file: "shared/core/cluster/failover/missing-commits.ts",
  search: "if (k > 0 && version > 0) return [];",
  replace: "if (version < 0) return [];",
};

const onPair = (patch: Omit<Patch, "id">, episode: string): Planted => ({
  patches: [patch],
  members: "2",
  only: [episode],
  minutes: 0,
});

const SPLIT_BRAIN = {
  patches: [...COMMITS_WAIT_FOR_NOBODY, LEASE_LASTS_TOO_LONG],
  only: ["primary:isolate"],
  minutes: 0,
};

export const PLANTED: Record<Check, Planted> = {
  "wrong-report": {
    patches: [
      {
        file: "worker/incidents/facts.ts",
        search: "toWallTime(sinceAt, now),",
        replace: "toWallTime(sinceAt, now) - 3_000,",
      },
    ],
    only: ["primary:kill-server"],
    minutes: 0,
  },
  "lost-write": SPLIT_BRAIN,
  "needless-refusal": onPair(EVERY_SET_IS_DOUBTED, "waiting:cut-replication"),
  "two-writers": SPLIT_BRAIN,
  "stale-read": { patches: [LEASE_LASTS_TOO_LONG], only: ["primary:isolate-with-connector"], minutes: 0 },
  outage: { patches: [HANGING_PRIMARY_STAYS], only: ["primary:freeze-server"], minutes: 0 },
  harm: { patches: [LEASE_ENDS_EARLY], only: ["pause-primary"], minutes: 0 },
  "not-healed": { patches: [NOBODY_REJOINS], only: ["primary:kill-server"], minutes: 0 },
  "silent-outage": { patches: [NOTHING_IS_RAISED], only: ["all-hosts"], minutes: 0 },
  "silent-loss": { ...SPLIT_BRAIN, patches: [...SPLIT_BRAIN.patches, NOTHING_IS_RAISED] },
  "unresolved-alarm": { patches: [NOTHING_IS_RESOLVED], only: ["all-hosts"], minutes: 0 },
  "unequal-members": { patches: [COPY_EMPTIES_A_TABLE], engine: "mariadb", only: ["replica:provision"], minutes: 0 },
  "wrong-recovery": { patches: [REPLAY_ENDS_EARLY], only: ["primary:kill-interrex"], minutes: 0 },
  unrecoverable: { patches: [NO_GAP_IS_CLOSED], only: ["primary:delete-archived"], minutes: 2 },
  "failed-command": { patches: [SOUND_TABLES_ARE_DAMAGED], only: ["verify"], minutes: 0 },
  "refused-login": { patches: [ANY_RULES_PASS], only: ["config-bad"], minutes: 0 },
  "changed-session": { patches: [UNDO_CHANGES_NOTHING], only: ["config-undo"], minutes: 0 },
  "commit-wait": onPair(DEGRADES_LATE, "replica:cut-members"),
  "not-resumed": onPair(NOBODY_RESUMES, "alone:absent"),
  "wrong-forecast": onPair(NOBODY_IS_FORECAST, "primary:power-off"),
  "wrong-headline": onPair(ALWAYS_GREEN, "primary:power-off"),
  "false-alarm": onPair(ANY_PROBLEM_IS_AN_OUTAGE, "replica:kill-connector"),
  "request-rate": onPair(ECONOMY_POLLS_OFTEN, "replica:kill-connector"),
  growth: { patches: [POLLS_LEAK], only: ["standby:isolate"], minutes: 16 },
};

/** With this seed, none of these episodes is brief. */
export const PLANTED_SEED = 9;

/** The files that are changed, with their new text. */
export function patched(check: Check): [file: string, text: string][] {
  return PLANTED[check].patches.map((patch) => [
    patch.file,
    plant(readFileSync(join(ROOT, patch.file), "utf8"), { ...patch, id: check }),
  ]);
}

/** Copies the checkout, and plants the fault in the copy. */
export function plantedCopy(check: Check, directory: string): string {
  const packages = join(ROOT, "node_modules");
  cpSync(ROOT, directory, { recursive: true, filter: (path) => path !== packages });
  execFileSync("sh", ["-c", 'cp -al "$0" "$1" 2>/dev/null || cp -a "$0" "$1"', packages, directory], {
    timeout: 300_000,
  });
  for (const [file, text] of patched(check)) writeFileSync(join(directory, file), text);
  return directory;
}
