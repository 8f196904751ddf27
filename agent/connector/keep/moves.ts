/** What the kept sessions of one connector share, and the count of what has become of them. */
import type { CutCount, CutReason } from "#shared/domain/kept-sessions.ts";
import type { ConnectorLog } from "../protocol/wire-protocol.ts";
import { SpacedSignal } from "../../os/spaced-signal.ts";
import type { ServerTls } from "./channel.ts";
import type { ClientTls } from "./client-tls.ts";
import type { KeepingOptions, KeepingProtocol } from "./keeper.ts";
import { Turns } from "./turns.ts";

/** All sessions of a pool fail for the same reason at once. */
const FAILURES_SPACING_MS = 1_000;
const CHANGES_SPACING_MS = 5;
const SAVES_AT_A_TIME = 32;

export interface Keeping {
  protocol: KeepingProtocol;
  tls: ServerTls;
  /** Without it, a client's TLS ends in the server. */
  clientTls?: ClientTls;
  /** The protocol's own, for the count of the sessions that a switch would cut. */
  passwordFor?: KeepingOptions["passwordFor"];
  /** False if the connector takes part in logins only to encrypt the way to the server. */
  keepsSessions?: boolean;
}

export class MoveCounts {
  moved = 0;
  readonly #cut = new Map<CutReason, number>();

  get cut(): CutCount[] {
    return [...this.#cut].map(([reason, count]) => ({ reason, count }));
  }

  add(outcome: CutReason | "moved"): void {
    if (outcome === "moved") this.moved += 1;
    else this.#cut.set(outcome, (this.#cut.get(outcome) ?? 0) + 1);
  }
}

export class Moves {
  readonly protocol: KeepingProtocol;
  readonly tls: ServerTls;
  readonly clientTls: ClientTls | undefined;
  readonly keepsSessions: boolean;
  readonly passwordFor: Keeping["passwordFor"];
  readonly saves = new Turns(SAVES_AT_A_TIME);
  /** Since the connector's start. */
  readonly totals = new MoveCounts();
  /** Since the latest switch began. */
  latest = new MoveCounts();
  /** When a session last left its server. */
  latestSaveMs = -Infinity;
  readonly #changes: SpacedSignal;
  readonly #failures: SpacedSignal;
  #failure = {};

  /** `onChange`: sessions have left their server, arrived at another, or were cut. */
  constructor(keeping: Keeping, log: ConnectorLog, onChange: () => void) {
    const { protocol, tls, clientTls, passwordFor, keepsSessions = true } = keeping;
    this.protocol = protocol;
    this.tls = tls;
    this.clientTls = clientTls;
    this.passwordFor = passwordFor;
    this.keepsSessions = keepsSessions;
    this.#changes = new SpacedSignal(CHANGES_SPACING_MS, onChange);
    this.#failures = new SpacedSignal(FAILURES_SPACING_MS, () => log.warn(this.#failure, "a session was not kept"));
  }

  beginSwitch(): void {
    this.latest = new MoveCounts();
    this.protocol.beginSwitch?.();
  }

  count(outcome: CutReason | "moved"): void {
    this.totals.add(outcome);
    this.latest.add(outcome);
    this.changed();
  }

  /** The switch is over, so its report does not have this cut. */
  cutLater(reason: CutReason, why: string): void {
    this.totals.add(reason);
    this.failed({ step: "after the move", member: "", why });
  }

  /** The caller may still be changing the session's phase. */
  changed(): void {
    queueMicrotask(() => this.#changes.raise());
  }

  /** Spec: LOG-1 */
  failed(fields: { step: string; member: string; why: string }): void {
    this.#failure = fields;
    this.#failures.raise();
  }

  close(): void {
    this.#changes.close();
    this.#failures.close();
  }
}
