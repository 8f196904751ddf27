/**
 * The webhook messages that a standby coordinator sends on its own. There are two kinds:
 * - It should take over, but cannot.
 * - A problem that it announced while it was active is resolved, because the coordinator that replaced it does not know
 *   that problem.
 *
 * Each copy from the active coordinator overwrites the standby's events and outbox, so these messages are stored
 * outside of those tables. Retries need no alarm, because agents' polls or the exchange of copies keep calling this
 * object until the messages are delivered.
 *
 * Neither `events` nor `webhook deliveries` shows them, and a failed delivery is only logged. Spec: PROBLEM-6
 */
import { isDeciding } from "#shared/core/cluster/coordinators/installation.ts";
import { installationProblem } from "#shared/core/cluster/problems/dataservice.ts";
import type { ProblemEvent } from "#shared/core/cluster/problems/raised.ts";
import type { ClusterState, ClusterRequest } from "#shared/core/cluster/state/state.ts";
import { type WebhookMessage, retryDelayMs, sendWebhook } from "../webhooks/delivery.ts";
import { composeDelivery } from "../webhooks/templates.ts";
import type { StoredWebhook } from "../webhooks/webhook-table.ts";
import type { Store } from "./store.ts";

const KEY = "standby-alerts";
/**
 * How long the standby must be unable to take over before it alerts. It is the same delay as for any critical problem,
 * and allows for members turning to the standby a few seconds apart.
 */
const RAISE_AFTER_MS = 15_000;

interface PendingAlert extends Pick<WebhookMessage, "id" | "body"> {
  webhook: string;
  tries: number;
  nextTryWallMs: number;
}

interface StoredAlerts {
  /** The problem `standby-waits`, from when it is raised until it is resolved. */
  raised: ProblemEvent | null;
  /** Oldest first. */
  pending: PendingAlert[];
}

interface StandbyAlertsOptions {
  kv: SyncKvStorage;
  store: Store;
  dataservice: string;
  allowInsecure: boolean;
  wallMs: () => number;
  /** Makes a change in a transaction, unless this instance may no longer write. Never throws. */
  write: (change: () => void) => void;
}

export class StandbyAlerts {
  readonly #options: StandbyAlertsOptions;
  /** The webhooks to which a message is being sent. */
  readonly #sending = new Set<string>();
  #stored: StoredAlerts;
  /** Since when the standby has been waiting without news from the other coordinator, on the state machine's clock. */
  #waitingSince: number | null = null;

  constructor(options: StandbyAlertsOptions) {
    this.#options = options;
    this.#stored = options.kv.get<StoredAlerts>(KEY) ?? { raised: null, pending: [] };
  }

  afterStep(request: ClusterRequest, state: ClusterState): void {
    // While either coordinator is active, that one reports the missing hosts itself.
    const isAnyActive = isDeciding(state) || (request.kind === "paired" && request.other?.role === "deciding");
    const problem = isAnyActive ? null : installationProblem(state);
    const { raised } = this.#stored;
    if (raised && isAnyActive) this.#enqueue(toResolvedEvent(raised), this.#enabledWebhooks(), null);
    if (raised || problem?.code !== "standby-waits") this.#waitingSince = null;
    else if (state.live.at - (this.#waitingSince ??= state.live.at) >= RAISE_AFTER_MS) {
      const { code, member, severity, detail, remedy } = problem;
      const event = { kind: "problem-raised", code, member, severity, detail, cause: code, remedy } as const;
      this.#enqueue(event, this.#enabledWebhooks(), event);
    }
    this.#sendDue();
  }

  /**
   * Runs `replace`, which overwrites this coordinator's storage with a copy from the active one. If that erases a
   * problem which this coordinator had announced, its webhooks get `problem-resolved`.
   */
  resolveErased(replace: () => void): void {
    const { store } = this.#options;
    const open = Object.values(store.raised().entries).flatMap(({ raised }) => {
      const last = raised && store.findLastRaised(raised.cause);
      if (!last) return [];
      return {
        last,
        raised,
        webhooks: this.#enabledWebhooks().filter(({ id }) => store.outbox.hasDelivered(id, last.id)),
      };
    });
    replace();
    for (const { last, raised, webhooks } of open) {
      const isCopied = store.events(last.id - 1, 1).events[0]?.wallMs === last.wallMs;
      const isRaisedAgain = store.raised().entries[raised.cause]?.raised?.code === raised.code;
      if (!isCopied && !isRaisedAgain) this.#enqueue(toResolvedEvent(raised), webhooks, this.#stored.raised);
    }
    this.#sendDue();
  }

  #enabledWebhooks(): StoredWebhook[] {
    return this.#options.store.webhooks.list().filter(({ disabledWallMs }) => disabledWallMs === null);
  }

  #enqueue(event: ProblemEvent, webhooks: StoredWebhook[], raised: StoredAlerts["raised"]): void {
    const { store, dataservice, wallMs } = this.#options;
    const added = webhooks.flatMap((webhook) => {
      const { body } = composeDelivery(webhook, { id: store.lastEvent(), event, dataservice, wallMs: wallMs() });
      return body === null
        ? []
        : { id: `msg_${crypto.randomUUID()}`, webhook: webhook.id, body, tries: 0, nextTryWallMs: 0 };
    });
    this.#save({ raised, pending: [...this.#stored.pending, ...added] });
  }

  #sendDue(): void {
    const { pending } = this.#stored;
    for (const message of pending) {
      const isNext =
        pending.find(({ webhook }) => webhook === message.webhook) === message && !this.#sending.has(message.webhook);
      if (isNext && message.nextTryWallMs <= this.#options.wallMs())
        void this.#deliver(
          message,
          this.#enabledWebhooks().find(({ id }) => id === message.webhook),
        );
    }
  }

  /** Drops the message if its webhook was deleted or disabled meanwhile. */
  async #deliver(message: PendingAlert, webhook: StoredWebhook | undefined): Promise<void> {
    const { allowInsecure, wallMs } = this.#options;
    this.#sending.add(message.webhook);
    const options = { wallMs: wallMs(), allowInsecure, signal: new AbortController().signal };
    const failure = webhook && (await sendWebhook({ ...message, url: webhook.url, secret: webhook.secret }, options));
    this.#sending.delete(message.webhook);
    if (failure)
      console.error(JSON.stringify({ message: "alert not delivered", webhook: message.webhook, error: failure.error }));
    const tries = message.tries + 1;
    const waitMs = webhook && failure ? retryDelayMs(failure, webhook.template, tries) : null;
    const next = waitMs === null ? [] : [{ ...message, tries, nextTryWallMs: wallMs() + waitMs }];
    this.#save({ ...this.#stored, pending: this.#stored.pending.flatMap((each) => (each === message ? next : each)) });
  }

  #save(stored: StoredAlerts): void {
    this.#options.write(() => {
      this.#options.kv.put(KEY, stored);
      this.#stored = stored;
    });
  }
}

function toResolvedEvent({ code, member, severity, detail, cause }: Omit<ProblemEvent, "kind">): ProblemEvent {
  return { kind: "problem-resolved", code, member, severity, detail, cause };
}
