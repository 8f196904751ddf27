/** Collects what `validate` needs from the tables that are outside of the state machine. */
import type { ProductionContext } from "#shared/core/cluster/views/production.ts";
import { type Problem, buildProblem } from "#shared/domain/problems/declare.ts";
import { BACKUP_WARNINGS } from "#shared/domain/problems/disasters.ts";
import { mayBeTeams } from "#shared/domain/teams.ts";
import type { LoggedEvent } from "./events.ts";
import type { Store } from "./store.ts";

/**
 * After these events, agents hold tokens that an earlier backup does not have, so restoring it would lock them out.
 * That includes a joining agent, which exchanges the token of its join line.
 */
const LOCKOUT_EVENTS: LoggedEvent["kind"][] = [
  "host-replaced",
  "member-added",
  "rotation",
  "router-added",
  "token-created",
];

/** These events make a backup outdated, because a restored coordinator does not learn of them from the members. */
const BACKUP_OUTDATING_EVENTS: LoggedEvent["kind"][] = [
  ...LOCKOUT_EVENTS,
  "config-ended",
  "durability-changed",
  "member-changed",
  "member-removed",
  "router-removed",
  "setting-changed",
  "site-changed",
  "token-revoked",
  "webhook-created",
  "webhook-deleted",
];

/** Returns the warning about an outdated coordinator backup that `validate` shows even without `--production`. */
export function coordinatorBackupWarnings(store: Store): Problem[] {
  const last = store.newestEvent(["coordinator-backed-up"]);
  if (!last || (store.newestEvent(LOCKOUT_EVENTS)?.id ?? 0) <= last.id) return [];
  return [buildProblem(BACKUP_WARNINGS, "coordinator-backup-outdated", {})];
}

export function readSurroundings(store: Store, isSelfHosted: boolean): ProductionContext {
  const webhooks = store.webhooks
    .list()
    .filter(({ events, disabledWallMs }) => disabledWallMs === null && events?.includes("problem-raised") !== false)
    .map(({ id, url, template }) => {
      const { pending, delivered, dead } = store.outbox.deliveries(id, { limit: 1 });
      const hasMessages = pending.length + delivered.length + dead.length > 0;
      return {
        id,
        isHeartbeat: template === "heartbeat",
        mayBeUnseen: template === "standard" && mayBeTeams(url),
        hasMessages,
        isAccepted: !pending[0]?.tries && (delivered[0]?.n ?? 0) > (dead[0]?.n ?? 0),
      };
    });
  const last = store.newestEvent(["coordinator-backed-up"]);
  if (last?.event.kind !== "coordinator-backed-up") return { isSelfHosted, webhooks, backup: null };
  const isOutdated = (store.newestEvent(BACKUP_OUTDATING_EVENTS)?.id ?? 0) > last.id;
  return { isSelfHosted, webhooks, backup: { wallMs: last.wallMs, standby: last.event.standby, isOutdated } };
}
