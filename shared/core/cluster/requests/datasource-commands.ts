/** Operators' commands for one datasource. */
import type { MemberName } from "../../../domain/names.ts";
import { type Answer, type CommandOptions, noPrimary, refused, setAtOnce, withoutEnd } from "../responses.ts";
import { isHeard, livingPrimary, streamsFrom } from "../datasources.ts";
import { EXCLUSIONS } from "../failover/causes.ts";
import { excludeMember } from "../failover/old-primary.ts";
import { hasNoExpiry } from "../lease/lease.ts";
import { letBackIn, recoverOne, reopen } from "./recovery-commands.ts";
import { restartOne } from "./restart-commands.ts";
import { acceptUpgraded } from "./upgraded-command.ts";
import type { DatasourceRequest, MemberRecord, OperationRecord, PhaseOf } from "../state.ts";
import { assertOver } from "../failover/no-primary.ts";
import { type StepContext, emit, beginOperation, member, nextOp, setMember, setPhase, setState } from "../context.ts";

export function datasource(
  work: StepContext,
  { kind, member: name, drainMs }: { kind: DatasourceRequest; member: MemberName; drainMs?: number | null | undefined },
  how: CommandOptions,
): Answer {
  const record = member(work, name);
  switch (kind) {
    case "datasource-fail":
      return failDatasource(work, record, how);
    case "datasource-shun":
      return shun(work, record, { ...how, drainMs });
    case "datasource-welcome":
      return welcome(work, record, how);
    case "datasource-online":
      return bringOnline(work, record, how);
    case "datasource-offline":
      return takeOffline(work, record, how);
    case "datasource-recover":
      return recoverOne(work, record, how);
    case "datasource-restart":
      return restartOne(work, record, how.tell);
    case "datasource-upgraded":
      return acceptUpgraded(work, record, how.tell);
  }
}

function failDatasource(work: StepContext, record: MemberRecord, { tell }: CommandOptions): Answer {
  const { dataservice } = work.durable;
  const { name, state, reason } = record;
  if (state === "shunned" || reason.kind === "manually-failed") {
    return refused("wrong-state", `'${name}@${dataservice}' is ${state.toUpperCase()} already`);
  }
  if (livingPrimary(work) === name && hasNoExpiry(work) && !isHeard(work, name)) return withoutEnd(work, name);
  tell();
  return excludeByOperator(work, name, { kind: "datasource-fail", cause: "operator-failed" });
}

/** Spec: POLICY-4, ROUTER-2 */
function shun(
  work: StepContext,
  { name, role, state, reason, drain }: MemberRecord,
  { force, tell, drainMs }: CommandOptions & { drainMs: number | null | undefined },
): Answer {
  const { dataservice } = work.durable;
  if (drainMs !== undefined && role === "primary") {
    return refused(
      "primary-is-live",
      `'${name}@${dataservice}' is a primary: only a replica is drained; use \`switch\``,
    );
  }
  // One that is drained can be given another time, or be shunned at once.
  if (state === "shunned" && reason.kind === "manually-shunned" && drain === null && drainMs === undefined) {
    return refused("wrong-state", `'${name}@${dataservice}' is SHUNNED already`);
  }
  if (livingPrimary(work) === name && !force) return primaryIsLive(work, name, "shunning");
  tell();
  const untilWallMs = drainMs === undefined || drainMs === null ? null : work.live.wallMs + drainMs;
  setMember(work, name, { drain: drainMs === undefined ? null : { untilWallMs } });
  return excludeByOperator(work, name, { kind: "datasource-shun", cause: "operator-shunned" });
}

function takeOffline(work: StepContext, { name, state }: MemberRecord, { force, tell }: CommandOptions): Answer {
  const { dataservice } = work.durable;
  if (state !== "online") {
    return refused(
      "wrong-state",
      `'${name}@${dataservice}' is ${state.toUpperCase()}: only an ONLINE datasource is taken offline`,
    );
  }
  if (livingPrimary(work) === name && !force) return primaryIsLive(work, name, "taking it offline");
  tell();
  return excludeByOperator(work, name, { kind: "datasource-offline", cause: "operator-offline" });
}

/** Excludes a datasource for an operator: the living primary by ending its reign, any other at once. Spec: POLICY-4 */
function excludeByOperator(
  work: StepContext,
  name: MemberName,
  { kind, cause }: { kind: OperationRecord["kind"]; cause: keyof typeof EXCLUSIONS },
): Answer {
  const { phase } = work.durable;
  const emitSet = (op: number) =>
    emit(work, { kind: "datasource-set", op, member: name, to: EXCLUSIONS[cause].state }, op);
  const isLiving = phase.kind === "reigning" && livingPrimary(work) === name;
  if (!isLiving) {
    return setAtOnce(work, kind, (op) => {
      excludeMember(work, name, cause);
      emitSet(op);
    });
  }
  const op = nextOp(work);
  beginOperation(work, op, kind, true);
  emitSet(op);
  const { epoch } = phase;
  emit(work, { kind: "primary-fencing", op, epoch, member: name, cause }, op);
  excludeMember(work, name, cause);
  setPhase(work, { kind: "deposing", epoch, primary: name, op, cause });
  return { kind: "accepted", op };
}

/** Spec: POLICY-4 */
function welcome(work: StepContext, { name, role, state }: MemberRecord, { force, tell }: CommandOptions): Answer {
  const { dataservice, phase } = work.durable;
  if (state !== "shunned") {
    const why = `'${name}@${dataservice}' is ${state.toUpperCase()}, not SHUNNED`;
    return refused("wrong-state", `${why}: ${insteadOfWelcome(work, name)}`);
  }
  if (phase.kind === "vacant") {
    if (!force) {
      return refused(
        "needs-force",
        `'${dataservice}' has no primary: \`datasource ${name} welcome --force\` makes '${name}' the primary, and writes that it lacks are lost${warningOf(phase)}`,
      );
    }
    tell();
    return setAtOnce(work, "datasource-welcome", (op) => {
      letBackIn(work, name, op);
      setPhase(work, { ...phase, welcomed: name, proof: assertOver(work, phase) });
    });
  }
  if (role === "primary") {
    return refused(
      "wrong-state",
      `'${name}@${dataservice}' was a primary: \`datasource ${name} recover\` makes a replica of it`,
    );
  }
  tell();
  return setAtOnce(work, "datasource-welcome", (op) => letBackIn(work, name, op));
}

/** What an operator can do instead of welcoming a member that is not SHUNNED. */
function insteadOfWelcome({ durable: { phase, members } }: StepContext, name: MemberName): string {
  if (phase.kind === "vacant" && name !== phase.deposed) {
    return `to make it the primary all the same, type \`datasource ${name} shun\` first`;
  }
  return members[name]?.state === "failed"
    ? `\`datasource ${name} recover\` brings it back`
    : "`welcome` is only for SHUNNED members, so there is nothing to do";
}

function warningOf({ code, deposed }: PhaseOf<"vacant">): string {
  return code === "upstream-writable"
    ? `. But the server of '${deposed}' was seen to accept writes: stop it first`
    : "";
}

function bringOnline(work: StepContext, { name, state }: MemberRecord, { tell }: CommandOptions): Answer {
  const { dataservice, phase } = work.durable;
  if (state !== "offline") {
    const remedy =
      state === "online"
        ? "there is nothing to do"
        : `\`datasource ${name} ${state === "failed" ? "recover" : "welcome"}\` comes first`;
    return refused("wrong-state", `'${name}@${dataservice}' is ${state.toUpperCase()}: ${remedy}`);
  }
  if (phase.kind === "vacant") {
    if (phase.deposed !== name) return noPrimary(work);
    tell();
    const attempt = {
      kind: "datasource-online",
      cause: "operator-restart",
      byOperator: true,
      isForced: false,
    } as const;
    return { kind: "accepted", op: reopen(work, phase, { ...attempt, target: name }) };
  }
  const primary = livingPrimary(work);
  if (primary === null || !streamsFrom(work, name, primary)) {
    return refused(
      "wrong-state",
      `'${name}@${dataservice}' does not stream from '${primary}': \`datasource ${name} recover\``,
    );
  }
  tell();
  return setAtOnce(work, "datasource-online", (op) => {
    setState(work, name, "online", { kind: "none" });
    emit(work, { kind: "datasource-set", op, member: name, to: "online" }, op);
  });
}

function primaryIsLive({ durable: { dataservice } }: StepContext, name: MemberName, deed: string): Answer {
  return refused(
    "primary-is-live",
    `'${name}@${dataservice}' is the living primary, and ${deed} stops all writes: use \`switch\`, or \`set force true\` if that is meant`,
  );
}
