/**
 * The operator's command after `pg_upgrade`, which turns the last primary's data into a new PostgreSQL cluster. The new
 * cluster has another system identifier, so no server of the old cluster can replicate from it.
 */
import { UPGRADE_UNFINISHED } from "../../../domain/engines.ts";
import type { MemberServerReport } from "../../../domain/messages.ts";
import { parseLsn, type Position } from "../../../domain/position.ts";
import { type ClusterResponse, refused } from "../state/responses.ts";
import { listRefusedAgents } from "../identity/refused-polls.ts";
import type { MemberRecord } from "../state/state.ts";
import { type StepContext, emit, setState } from "../state/context.ts";
import { adoptSystem } from "../identity/system.ts";
import { beginReopening } from "../failover/no-primary.ts";

/**
 * Accepts the new cluster as the dataservice's, and opens it in a new epoch. The other members still have the old
 * cluster. They are out of service until their data directories are empty, and `datasource M provision` then fills
 * them. Spec: UPGRADE-1
 */
export function acceptUpgraded(ctx: StepContext, { name }: MemberRecord, logRequest: () => void): ClusterResponse {
  const { dataservice, durability, phase } = ctx.durable;
  // Only a release by the primary's own agent proves that the old cluster accepts no more writes.
  if (phase.kind !== "vacant" || phase.deposed !== name || phase.proof !== "released") {
    return refused(
      "wrong-state",
      `'${name}@${dataservice}' is not the last primary, or was not shut down cleanly: \`set policy maintenance\`, and stop its server before \`pg_upgrade\``,
    );
  }
  const found =
    listRefusedAgents(ctx).find(({ host, code }) => host === name && code === "wrong-system")?.systemId ?? null;
  if (found === null) {
    return refused(
      "wrong-state",
      `the agent of '${name}@${dataservice}' has reported no other cluster: name the upgraded one in its configuration, and restart it`,
    );
  }
  const flaw = findUpgradeFlaw(ctx.live.refused[name]?.server ?? null, ctx.lease?.position ?? null);
  if (flaw !== null) {
    return refused(
      "wrong-state",
      `the cluster of '${name}@${dataservice}' is not the result of a successful \`pg_upgrade\`: ${flaw}. Stop its agent, make the new cluster again with \`initdb\`, and run \`pg_upgrade\` until it succeeds. Or go back: start the agent with the old agent.toml, and run \`datasource ${name} recover\``,
    );
  }
  if (durability === "sync") {
    return refused(
      "wrong-state",
      `'${dataservice}' is synchronous, and its replicas are still to be provisioned: \`set durability async\` first`,
    );
  }
  logRequest();
  adoptSystem(ctx, found);
  // The reports about the old cluster's servers cannot be compared with the new cluster, so they are dropped.
  const others = Object.entries(ctx.live.hosts).filter(([, { poll }]) => poll.server === null);
  ctx.live = { ...ctx.live, hosts: Object.fromEntries(others) };
  for (const { name: each, state } of Object.values(ctx.durable.members))
    if (state === "online" && each !== name) setState(ctx, each, "offline", { kind: "none" });
  setState(ctx, name, "offline", { kind: "none" });
  const attempt = {
    kind: "datasource-upgraded",
    cause: "operator-restart",
    byOperator: true,
    isForced: false,
  } as const;
  const op = beginReopening(ctx, phase, { ...attempt, target: name });
  emit(ctx, { kind: "system-accepted", op, member: name, systemId: found }, op);
  return { kind: "accepted", op };
}

/**
 * Returns evidence that the new cluster lacks the old one's data, or null. After a successful `pg_upgrade`, the new WAL
 * begins after the end of the old WAL. Beyond that, only the operator can know whether the new cluster holds what the
 * old one held. Spec: UPGRADE-1
 */
function findUpgradeFlaw(server: MemberServerReport | null, old: Position | null): string | null {
  const unfinished = server?.health.troubles.find(({ code }) => code === UPGRADE_UNFINISHED);
  if (unfinished) return unfinished.detail;
  if (old?.engine !== "postgres") return null;
  const lsn = server?.health.logStart ?? server?.position?.lsn;
  if (lsn === undefined) return "its agent cannot tell where its WAL is";
  const isBefore = parseLsn(lsn) < parseLsn(old.lsn);
  return isBefore ? `it has WAL at ${lsn}, before the old cluster's end at ${old.lsn}, as after \`initdb\`` : null;
}
