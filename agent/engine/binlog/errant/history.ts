/**
 * Detects that a server has lost GTIDs but still has their data, as after RESET MASTER.
 *
 * A position that has moved back is not enough evidence. It could also mean that an older copy of the data directory
 * was restored, and that may safely catch up. So the GTIDs that were seen are stored in the data directory, where an
 * older copy also has the older record. While the server runs, the latest GTIDs are remembered in memory. Spec: ID-14
 */
import type { ProblemReport } from "#shared/domain/messages.ts";
import { problemReport } from "../../engine.ts";
import { Refusal } from "../../refusal.ts";
import { columnText } from "../connection/connection.ts";
import { runQuery, type Control } from "../control.ts";
import { type Metadata, readMetadata, updateMetadata } from "../server/metadata.ts";
import type { GtidDialect } from "./find.ts";
import { truncateText } from "./statements.ts";

const MAX_SHOWN = 150;

export interface GtidSnapshot {
  gtids: string;
  /** The value of `Probe.life`, which changes when the server may have restarted. */
  life: number;
  /**
   * Whether the server is expected to keep these GTIDs. An operator may remove errant ones, and so may a running task.
   */
  isLasting: boolean;
}

export class LogHistory {
  readonly #gtids: GtidDialect;
  readonly #dataDirectory: string;
  #seen: GtidSnapshot | null = null;
  #problem: ProblemReport | null = null;
  #wroteUnlogged = false;
  #isStopUnmarked = false;

  constructor(gtids: GtidDialect, dataDirectory: string) {
    this.#gtids = gtids;
    this.#dataDirectory = dataDirectory;
  }

  /** The problems as of the last successful probe. */
  get problems(): ProblemReport[] {
    return this.#problem ? [this.#problem] : [];
  }

  /**
   * Whether the binary log contains everything that the server has written, as far as the agent has seen. It must reach
   * as far as it ever did, and the server must not have been seen to apply or accept writes without logging them.
   * Spec: FENCE-7
   */
  get isUnbroken(): boolean {
    const { hasLogGap, wroteUnlogged } = readMetadata(this.#dataDirectory);
    return this.#problem === null && !this.#wroteUnlogged && !wroteUnlogged && !hasLogGap;
  }

  /**
   * Records the GTIDs that a probe has seen. The metadata file is written only once for each start of the server,
   * because a hanging disk would block the agent.
   */
  record(snapshot: GtidSnapshot): void {
    const earlier = this.#findLostGtids(snapshot);
    this.#problem = earlier === null ? null : resetReport(earlier, snapshot.gtids);
    if (earlier !== null) return this.#store({ hadGtids: earlier });
    if (!snapshot.isLasting || snapshot.gtids === "") return;
    if (this.#seen?.life !== snapshot.life) this.#store({ hadGtids: snapshot.gtids });
    this.#seen = snapshot;
  }

  /** Records that the server accepts writes and does not log all of them. */
  recordUnloggedWrites(hasLogStopped: boolean): void {
    this.#wroteUnlogged = true;
    this.#isStopUnmarked ||= hasLogStopped;
    this.#store({ wroteUnlogged: true, ...(hasLogStopped && { isStopUnmarked: true }) });
  }

  /** Whether the server has written while its binary log had stopped, and has not begun a reign since. */
  get isStopUnmarked(): boolean {
    return this.#isStopUnmarked || readMetadata(this.#dataDirectory).isStopUnmarked === true;
  }

  /**
   * Fails with `log-reset` if the server has lost GTIDs. As a replica it would request those transactions again, and
   * apply them a second time. `life` is the value of `Probe.life`.
   */
  async assertNotReset(control: Control, life: number): Promise<void> {
    const [row] = await runQuery(control, `SELECT @@global.${this.#gtids.variable} AS gtids`);
    const gtids = columnText(row?.["gtids"]);
    const earlier = this.#findLostGtids({ gtids, life });
    if (earlier !== null)
      throw new Refusal("log-reset", `its binary log was reset: ${resetReport(earlier, gtids).detail}`);
  }

  /** Accepts the binary log as it is from now on, because the server was rebuilt, or begins a reign. */
  forget(): void {
    [this.#seen, this.#problem, this.#wroteUnlogged, this.#isStopUnmarked] = [null, null, false, false];
    this.#store({ hadGtids: "", wroteUnlogged: false, isStopUnmarked: false });
  }

  /** Returns the GTIDs that the server once had, if some of them are missing now, and otherwise null. */
  #findLostGtids({ gtids, life }: Pick<GtidSnapshot, "gtids" | "life">): string | null {
    const earlier = this.#seen?.life === life ? this.#seen.gtids : readMetadata(this.#dataDirectory).hadGtids;
    if (earlier === "") return null;
    const isKept =
      this.#gtids.hasKept?.(gtids, earlier) ?? this.#gtids.compare(earlier, gtids, this.#dataDirectory) === null;
    return isKept ? null : earlier;
  }

  #store(change: Partial<Metadata>): void {
    try {
      updateMetadata(this.#dataDirectory, change);
    } catch {
      // Ignore the error, because a full disk must not make the server look unresponsive. The information is still in
      // memory.
    }
  }
}

function resetReport(earlier: string, current: string): ProblemReport {
  const show = (gtids: string): string => truncateText(gtids.replaceAll("\n", ""), MAX_SHOWN) || "none";
  return problemReport("log-reset", `it had ${show(earlier)}, and has ${show(current)}`);
}
