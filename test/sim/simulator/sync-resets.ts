/** A person empties a server's `synchronous_standby_names`. Its agent finds that at a probe, and restores the setting. */
import type { Repair, ProblemReport } from "#shared/domain/messages.ts";
import type { SyncNames, Write } from "./server.ts";
import { MAX_HEALTH_REPORT } from "#shared/domain/wire/limits.ts";

export interface SyncReset {
  /** Identifies it in troubles and repairs. */
  detail: string;
  before: SyncNames;
  /** The last write that was acknowledged without a replica because of it. */
  lastUnguarded: Write | null;
  isSeen: boolean;
  /** The coordinator has heard of it before it chose another primary. */
  isHeard: boolean;
}

const CODE = "standby-names-changed";

export class SyncResets {
  /** The reset that is in force. */
  current: SyncReset | null = null;
  repairs: Repair[] = [];
  readonly #all = new Map<string, SyncReset>();

  begin(before: SyncNames): void {
    this.current = {
      detail: `reset ${this.#all.size + 1}`,
      before,
      lastUnguarded: null,
      isSeen: false,
      isHeard: false,
    };
    this.#all.set(this.current.detail, this.current);
  }

  /** The setting was written again. A reset that no probe has seen leaves no trace. */
  end(): void {
    if (this.current?.isSeen) {
      const seq = (this.repairs.at(-1)?.seq ?? 0) + 1;
      const repair: Repair = { seq, code: CODE, detail: this.current.detail, breaks: ["G2"], gapMs: 0 };
      this.repairs = [...this.repairs, repair].slice(-MAX_HEALTH_REPORT.repairs);
    }
    this.current = null;
  }

  get troubles(): ProblemReport[] {
    return this.current?.isSeen ? [{ code: CODE, detail: this.current.detail, breaks: ["G2"] }] : [];
  }

  named(detail: string): SyncReset | undefined {
    return this.#all.get(detail);
  }
}
