/** Operators' commands for one datasource. */
import type { MemberName } from "../../../domain/names.ts";
import {
  type ClusterResponse,
  type CommandOptions,
  refuseNoPrimary,
  refused,
  setAtOnce,
  refuseEndlessLease,
} from "../state/responses.ts";
import { isReporting, activePrimary, streamsFrom } from "../members/datasources.ts";
import { EXCLUSIONS } from "../failover/causes.ts";
import { excludeMember } from "../failover/old-primary.ts";
import { hasNoExpiry } from "../lease/lease.ts";
import { endExclusion, recoverOne } from "./recovery-commands.ts";
import { restartOne } from "./restart-commands.ts";
import { acknowledgeLostWrites } from "../operations/lost-writes.ts";
import { acceptUpgraded } from "./upgraded-command.ts";
import type { DatasourceRequest, MemberRecord, OperationRecord, OperatorRequest, PhaseOf } from "../state/state.ts";
import { assertReignOver, beginReopening } from "../failover/no-primary.ts";
import {
  type StepContext,
  emit,
  beginOperation,
  member,
  nextOp,
  setMember,
  setPhase,
  setState,
} from "../state/context.ts";
import { setAndConfirm } from "../operations/confirmations.ts";

export function handleDatasourceCommand(
  ctx: StepContext,
  { kind, member: name, drainMs, inPlace }: Extract<OperatorRequest, { kind: DatasourceRequest }>,
  options: CommandOptions,
): ClusterResponse {
  const record = member(ctx, name);
  switch (kind) {
    case "datasource-fail":
      return failDatasource(ctx, record, options);
    case "datasource-shun":
      return shun(ctx, record, { ...options, drainMs });
    case "datasource-welcome":
      return welcome(ctx, record, options);
    case "datasource-online":
      return bringOnline(ctx, record, options);
    case "datasource-offline":
      return takeOffline(ctx, record, options);
    case "datasource-recover":
      return recoverOne(ctx, record, options, inPlace);
    case "datasource-restart":
      return restartOne(ctx, record, options.logRequest);
    case "datasource-acknowledge":
      return acknowledgeLostWrites(ctx, name, options.logRequest);
    case "datasource-upgraded":
      return acceptUpgraded(ctx, record, options.logRequest);
  }
}

function failDatasource(ctx: StepContext, record: MemberRecord, { logRequest }: CommandOptions): ClusterResponse {
  const { dataservice } = ctx.durable;
  const { name, state, reason } = record;
  if (state === "shunned" || reason.kind === "manually-failed") {
    return refused("wrong-state", `'${name}@${dataservice}' is ${state.toUpperCase()} already`);
  }
  if (activePrimary(ctx) === name && hasNoExpiry(ctx) && !isReporting(ctx, name)) return refuseEndlessLease(ctx, name);
  logRequest();
  return excludeByOperator(ctx, name, { kind: "datasource-fail", cause: "operator-failed" });
}

/**
 * Shuns a member, at once or by draining its sessions. Shunning the open primary stops all writes, so that needs force.
 * Spec: POLICY-4, ROUTER-2
 */
function shun(
  ctx: StepContext,
  { name, role, state, reason, drain }: MemberRecord,
  { force, logRequest, drainMs }: CommandOptions & { drainMs: number | null | undefined },
): ClusterResponse {
  const { dataservice } = ctx.durable;
  if (drainMs !== undefined && role === "primary") {
    return refused(
      "primary-is-live",
      `'${name}@${dataservice}' is a primary: only a replica is drained; use \`switch\``,
    );
  }
  // A member that is being drained can be given another timeout, or be shunned at once.
  if (state === "shunned" && reason.kind === "manually-shunned" && drain === null && drainMs === undefined) {
    return refused("wrong-state", `'${name}@${dataservice}' is SHUNNED already`);
  }
  if (activePrimary(ctx) === name && !force) return refuseOnLivePrimary(ctx, name, "shunning");
  logRequest();
  const untilWallMs = drainMs === undefined || drainMs === null ? null : ctx.live.wallMs + drainMs;
  setMember(ctx, name, { drain: drainMs === undefined ? null : { untilWallMs } });
  return excludeByOperator(ctx, name, { kind: "datasource-shun", cause: "operator-shunned" });
}

function takeOffline(
  ctx: StepContext,
  { name, state }: MemberRecord,
  { force, logRequest }: CommandOptions,
): ClusterResponse {
  const { dataservice } = ctx.durable;
  if (state !== "online") {
    return refused(
      "wrong-state",
      `'${name}@${dataservice}' is ${state.toUpperCase()}: only an ONLINE datasource is taken offline`,
    );
  }
  if (activePrimary(ctx) === name && !force) return refuseOnLivePrimary(ctx, name, "taking it offline");
  logRequest();
  return excludeByOperator(ctx, name, { kind: "datasource-offline", cause: "operator-offline" });
}

/**
 * Takes a member out of service for an operator's `fail`, `shun` or `offline`. The open primary must be fenced first.
 * Any other member is taken out at once. Spec: POLICY-4
 */
function excludeByOperator(
  ctx: StepContext,
  name: MemberName,
  { kind, cause }: { kind: OperationRecord["kind"]; cause: keyof typeof EXCLUSIONS },
): ClusterResponse {
  const { phase } = ctx.durable;
  const emitSet = (op: number) =>
    emit(ctx, { kind: "datasource-set", op, member: name, to: EXCLUSIONS[cause].state }, op);
  const isActivePrimary = phase.kind === "reigning" && activePrimary(ctx) === name;
  if (!isActivePrimary) {
    return setAndConfirm(ctx, { kind, awaited: { kind: "routes" } }, (op) => {
      excludeMember(ctx, name, cause);
      emitSet(op);
    });
  }
  const op = nextOp(ctx);
  beginOperation(ctx, op, kind, true);
  emitSet(op);
  const { epoch } = phase;
  emit(ctx, { kind: "primary-fencing", op, epoch, member: name, cause }, op);
  excludeMember(ctx, name, cause);
  setPhase(ctx, { kind: "deposing", epoch, primary: name, op, cause });
  return { kind: "accepted", op };
}

/**
 * Ends a shun. Without a primary it also chooses this member as the next one, which can lose writes and so needs force.
 * AUTOMATIC promotes it at once, and the other policies with the next `recover`. What it lacks is reported as
 * `possible-loss`. Spec: POLICY-4
 */
function welcome(
  ctx: StepContext,
  { name, role, state }: MemberRecord,
  { force, logRequest }: CommandOptions,
): ClusterResponse {
  const { dataservice, phase } = ctx.durable;
  if (state !== "shunned") {
    const why = `'${name}@${dataservice}' is ${state.toUpperCase()}, not SHUNNED`;
    return refused("wrong-state", `${why}: ${insteadOfWelcome(ctx, name)}`);
  }
  if (phase.kind === "vacant") {
    if (!force) {
      return refused(
        "needs-force",
        `'${dataservice}' has no primary: \`datasource ${name} welcome --force\` makes '${name}' the primary, and writes that it lacks are lost${stillWritableWarning(phase)}`,
      );
    }
    logRequest();
    return setAtOnce(ctx, "datasource-welcome", (op) => {
      endExclusion(ctx, name, op);
      setPhase(ctx, { ...phase, welcomed: name, proof: assertReignOver(ctx, phase) });
    });
  }
  if (role === "primary") {
    return refused(
      "wrong-state",
      `'${name}@${dataservice}' was a primary: \`datasource ${name} recover\` makes a replica of it`,
    );
  }
  logRequest();
  return setAtOnce(ctx, "datasource-welcome", (op) => endExclusion(ctx, name, op));
}

/** What an operator can do instead of welcoming a member that is not SHUNNED. */
function insteadOfWelcome({ durable: { phase, members } }: StepContext, name: MemberName): string {
  if (phase.kind === "vacant" && name !== phase.deposed) {
    return `to make it the primary anyway, run \`datasource ${name} shun\` first`;
  }
  return members[name]?.state === "failed"
    ? `\`datasource ${name} recover\` brings it back`
    : "`welcome` is only for SHUNNED members, so there is nothing to do";
}

function stillWritableWarning({ code, deposed }: PhaseOf<"vacant">): string {
  return code === "upstream-writable"
    ? `. But the server of '${deposed}' was seen to accept writes: stop it first`
    : "";
}

function bringOnline(ctx: StepContext, { name, state }: MemberRecord, { logRequest }: CommandOptions): ClusterResponse {
  const { dataservice, phase } = ctx.durable;
  if (state !== "offline") {
    const remedy =
      state === "online"
        ? "there is nothing to do"
        : `\`datasource ${name} ${state === "failed" ? "recover" : "welcome"}\` comes first`;
    return refused("wrong-state", `'${name}@${dataservice}' is ${state.toUpperCase()}: ${remedy}`);
  }
  if (phase.kind === "vacant") {
    if (phase.deposed !== name) return refuseNoPrimary(ctx);
    logRequest();
    const attempt = {
      kind: "datasource-online",
      cause: "operator-restart",
      byOperator: true,
      isForced: false,
    } as const;
    return { kind: "accepted", op: beginReopening(ctx, phase, { ...attempt, target: name }) };
  }
  if (!isReporting(ctx, name))
    return refused("wrong-state", `the agent of '${name}@${dataservice}' is not reporting: start it first`);
  const primary = activePrimary(ctx);
  if (primary === null || !streamsFrom(ctx, name, primary)) {
    return refused(
      "wrong-state",
      `'${name}@${dataservice}' does not stream from '${primary}': \`datasource ${name} recover\``,
    );
  }
  logRequest();
  return setAtOnce(ctx, "datasource-online", (op) => {
    setState(ctx, name, "online", { kind: "none" });
    emit(ctx, { kind: "datasource-set", op, member: name, to: "online" }, op);
  });
}

function refuseOnLivePrimary(
  { durable: { dataservice } }: StepContext,
  name: MemberName,
  action: string,
): ClusterResponse {
  return refused(
    "primary-is-live",
    `'${name}@${dataservice}' is the running primary, and ${action} stops all writes: use \`switch\`, or \`set force true\` if that is intended`,
  );
}
