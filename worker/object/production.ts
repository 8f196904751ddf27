/** What `validate --production` needs from the tables beside the state machine. */
import type { Surroundings } from "#shared/core/cluster/production.ts";
import type { LoggedEvent } from "./events.ts";
import type { Store } from "./store.ts";

/** What a restored coordinator does not learn from the members. */
const OUTDATING: LoggedEvent["kind"][] = [
  "config-ended",
  "durability-changed",
  "host-replaced",
  "member-added",
  "member-changed",
  "member-removed",
  "rotation",
  "router-added",
  "router-removed",
  "setting-changed",
  "site-changed",
  "token-created",
  "token-revoked",
  "webhook-created",
  "webhook-deleted",
];

export function surroundingsOf(store: Store, isSelfHosted: boolean): Surroundings {
  const webhooks = store.webhooks
    .list()
    .filter(({ events, disabledWallMs }) => disabledWallMs === null && events?.includes("problem-raised") !== false)
    .map(({ id }) => {
      const { pending, delivered, dead } = store.outbox.deliveries(id, { limit: 1 });
      const hasMessages = pending.length + delivered.length + dead.length > 0;
      return { id, hasMessages, isAccepted: !pending[0]?.tries && (delivered[0]?.n ?? 0) > (dead[0]?.n ?? 0) };
    });
  const last = store.newestEvent(["coordinator-backed-up"]);
  if (last?.event.kind !== "coordinator-backed-up") return { isSelfHosted, webhooks, backup: null };
  const isOutdated = (store.newestEvent(OUTDATING)?.id ?? 0) > last.id;
  return { isSelfHosted, webhooks, backup: { wallMs: last.wallMs, standby: last.event.standby, isOutdated } };
}
