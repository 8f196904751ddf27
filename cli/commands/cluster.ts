/** `cluster`: Tungsten's commands for the whole dataservice. */
import { type Position, recordsEnd } from "#shared/domain/position.ts";
import type { DatasourceStatus, Status } from "#shared/protocol/api.ts";
import { failure, type Failure, usageFailure } from "../failure.ts";
import { withProgress } from "../progress.ts";
import { writeJson, type Session } from "../session.ts";
import { datasourceOf, fetchStatus, untilStatus } from "../status.ts";
import { ORDINARY, usageOf, type CommandSpec } from "./command.ts";
import { VALIDATE } from "./readiness.ts";

export const CLUSTER: CommandSpec = {
  ...ORDINARY,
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
  next: (before) => {
    if (before.length === 0) return ["heartbeat", "flush", "validate", "topology"];
    return before.join(" ") === "topology" ? ["validate"] : [];
  },
  run: (call, session) => {
    const words = call.operands.join(" ");
    if (words === "validate" || words === "topology validate") return VALIDATE.run({ ...call, operands: [] }, session);
    if ((words === "heartbeat" || words === "flush") && !call.options["cached"]) return awaitReplicas(session, words);
    throw usageFailure(`'${["cluster", ...call.operands].join(" ")}' is not understood`, usageOf(CLUSTER));
  },
};

/** Waits until every online replica has applied the primary's current position. Spec: REPLICATOR-3 */
async function awaitReplicas(session: Session, word: string): Promise<void> {
  const endMs = performance.now() + session.settings().followMs;
  const first = await withProgress(session, "asking the coordinator", fetchStatus(session));
  const { dataservice, primary } = first;
  if (primary === null)
    throw failure("operation-failed", `'${dataservice}' has no active primary`, "`ls` says why, and what to run");
  const position = await presentPosition(session, first, primary);
  const progress = recordsEnd(position);
  const replicas = first.datasources.filter(({ member }) => member !== primary);
  const awaited = replicas.filter((each) => whyLeftOut(each) === null).map(({ member }) => member);
  let behind = awaited;
  await untilStatus(session, {
    what: "the replicas",
    isSo: (status) => {
      assertSameTerm(first, status);
      behind = behind.filter((member) => !hasApplied(datasourceOf(status, member), progress));
      return behind.length === 0;
    },
    withinMs: Math.max(0, endMs - performance.now()),
  });
  if (behind.length > 0) throw tooLate(session, `position ${progress} was not applied by ${behind.join(", ")}`);
  const leftOut = replicas.filter(({ member }) => !awaited.includes(member));
  if (session.json) {
    const names = leftOut.map(({ member }) => member);
    return writeJson(session, { dataservice, primary, position, progress, applied: awaited, leftOut: names });
  }
  const lines = [
    ...awaited.map((member) => `'${member}@${dataservice}' HAS APPLIED ${progress}`),
    ...leftOut.map((each) => `'${each.member}@${dataservice}' WAS NOT WAITED FOR: ${whyLeftOut(each)}`),
    `${word.toUpperCase()} OF '${primary}@${dataservice}' AT ${progress} REACHED ${awaited.length} OF ${replicas.length} SLAVES`,
  ];
  session.screen.write(lines.map((line) => `${line}\n`).join(""));
}

/**
 * Waits for a position that the primary's agent read after the status `first` was fetched. Earlier reports may miss the
 * latest commits.
 */
async function presentPosition(session: Session, first: Status, primary: string): Promise<Position> {
  if (datasourceOf(first, primary).observedAfterWallMs === undefined) {
    const detail = "the coordinator is of an earlier version, which does not say how old a position is";
    throw failure("not-carried", detail, "upgrade it first");
  }
  const seen = await untilStatus(session, {
    what: "the primary's position",
    isSo: (status) => {
      assertSameTerm(first, status);
      const { observedAfterWallMs, writable, position } = datasourceOf(status, primary);
      return writable && position !== null && (observedAfterWallMs ?? 0) > (first.wallMs ?? Infinity);
    },
  });
  const position = seen && datasourceOf(seen, primary).position;
  if (!position) throw tooLate(session, `'${primary}' has not reported its position`);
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

function whyLeftOut({ state, replicator: { order } }: DatasourceStatus): string | null {
  if (state !== "online") return `IT IS ${state.toUpperCase()}`;
  return order === "stopping" || order === "offline" ? "ITS REPLICATOR IS OFFLINE" : null;
}

/** The replicator must be online too: with an idle primary, the position alone does not show that replication works. */
function hasApplied({ state, replicator, progress }: DatasourceStatus, wanted: number): boolean {
  return state === "online" && replicator.state === "online" && progress !== null && progress >= wanted;
}

function tooLate(session: Session, what: string): Failure {
  const detail = `${what} within ${session.settings().followMs / 1_000} s`;
  return failure("not-in-time", detail, "`ls` shows why; --wait gives more time");
}
