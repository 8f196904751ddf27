/** `cluster`: commands for the whole dataservice, named as in Tungsten's console. */
import { type Position, recordsEnd } from "#shared/domain/position.ts";
import type { DatasourceStatus, Status } from "#shared/protocol/api.ts";
import { failure, type Failure, usageFailure } from "../failure.ts";
import { withProgress } from "../progress.ts";
import { writeJson, type Session } from "../session.ts";
import { requireDatasource, fetchStatus, waitForStatus } from "../status.ts";
import { COMMAND_DEFAULTS, formatUsage, type CommandSpec } from "./command.ts";
import { VALIDATE } from "./readiness.ts";

export const CLUSTER: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "cluster",
  operands: "{heartbeat | flush | validate | topology validate}",
  summary: "wait until the replicas have applied all that is committed, or validate",
  details: [
    "heartbeat, flush  read the primary's position, and wait until every ONLINE replica has applied it. Nothing is written",
    "validate  the same as `validate`",
    "A replica whose replicator was taken offline is named, and not waited for. After --wait the command fails.",
  ],
  example: "cluster heartbeat",
  options: VALIDATE.options.map((option) => ({ ...option, summary: `\`validate\`: ${option.summary}` })),
  complete: (before) => {
    if (before.length === 0) return ["heartbeat", "flush", "validate", "topology"];
    return before.join(" ") === "topology" ? ["validate"] : [];
  },
  run: (call, session) => {
    const subcommand = call.operands.join(" ");
    if (subcommand === "validate" || subcommand === "topology validate")
      return VALIDATE.run({ ...call, operands: [] }, session);
    if ((subcommand === "heartbeat" || subcommand === "flush") && !call.options["cached"])
      return waitForReplicas(session, subcommand);
    throw usageFailure(`'${["cluster", ...call.operands].join(" ")}' is not understood`, formatUsage(CLUSTER));
  },
};

/** Waits until every online replica has applied the primary's current position. Spec: REPLICATOR-3 */
async function waitForReplicas(session: Session, subcommand: string): Promise<void> {
  const endMs = performance.now() + session.settings().followMs;
  const first = await withProgress(session, "asking the coordinator", fetchStatus(session));
  const { dataservice, primary } = first;
  if (primary === null)
    throw failure("operation-failed", `'${dataservice}' has no active primary`, "`ls` says why, and what to run");
  const position = await fetchCurrentPosition(session, first, primary);
  const progress = recordsEnd(position);
  const replicas = first.datasources.filter(({ member }) => member !== primary);
  const awaited = replicas.filter((each) => skipReason(each) === null).map(({ member }) => member);
  let behind = awaited;
  await waitForStatus(session, {
    what: "the replicas",
    isDone: (status) => {
      assertSameTerm(first, status);
      behind = behind.filter((member) => !hasApplied(requireDatasource(status, member), progress));
      return behind.length === 0;
    },
    withinMs: Math.max(0, endMs - performance.now()),
  });
  if (behind.length > 0) throw timeoutFailure(session, `position ${progress} was not applied by ${behind.join(", ")}`);
  const leftOut = replicas.filter(({ member }) => !awaited.includes(member));
  if (session.json) {
    const names = leftOut.map(({ member }) => member);
    return writeJson(session, { dataservice, primary, position, progress, applied: awaited, leftOut: names });
  }
  const lines = [
    ...awaited.map((member) => `'${member}@${dataservice}' HAS APPLIED ${progress}`),
    ...leftOut.map((each) => `'${each.member}@${dataservice}' WAS NOT WAITED FOR: ${skipReason(each)}`),
    `${subcommand.toUpperCase()} OF '${primary}@${dataservice}' AT ${progress} REACHED ${awaited.length} OF ${replicas.length} SLAVES`,
  ];
  session.screen.write(lines.map((line) => `${line}\n`).join(""));
}

/**
 * Waits for a position that the primary's agent read after the status `first` was fetched. Earlier reports may miss the
 * latest commits.
 */
async function fetchCurrentPosition(session: Session, first: Status, primary: string): Promise<Position> {
  const seen = await waitForStatus(session, {
    what: "the primary's position",
    isDone: (status) => {
      assertSameTerm(first, status);
      const { observedAfterWallMs, writable, position } = requireDatasource(status, primary);
      return writable && position !== null && (observedAfterWallMs ?? 0) > first.wallMs;
    },
  });
  const position = seen && requireDatasource(seen, primary).position;
  if (!position) throw timeoutFailure(session, `'${primary}' has not reported its position`);
  return position;
}

/**
 * Throws if the primary or the epoch has changed, because positions from different epochs cannot be compared
 * numerically.
 */
function assertSameTerm(first: Status, { epoch, primary }: Status): void {
  if (epoch === first.epoch && primary === first.primary) return;
  const detail = `the term of '${first.primary}' as primary has ended meanwhile`;
  throw failure("operation-failed", detail, "`ls` shows the dataservice; then repeat the command");
}

function skipReason({ state, replicator: { order } }: DatasourceStatus): string | null {
  if (state !== "online") return `IT IS ${state.toUpperCase()}`;
  return order === "stopping" || order === "offline" ? "ITS REPLICATOR IS OFFLINE" : null;
}

/**
 * Whether the replica has applied the log up to `target`. It must also be replicating, because with an idle primary the
 * position alone does not show that replication works.
 */
function hasApplied({ state, replicator, progress }: DatasourceStatus, target: number): boolean {
  return state === "online" && replicator.state === "online" && progress !== null && progress >= target;
}

function timeoutFailure(session: Session, what: string): Failure {
  const detail = `${what} within ${session.settings().followMs / 1_000} s`;
  return failure("not-in-time", detail, "`ls` shows why; --wait gives more time");
}
