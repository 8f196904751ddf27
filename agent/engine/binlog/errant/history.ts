/**
 * Detects that a server has lost GTIDs but kept their data, as after RESET MASTER.
 *
 * The furthest position that the agent has seen cannot tell that from an older copy of the data directory, which may
 * safely catch up. So the GTIDs are remembered together with the data: in memory while the server runs, and in the data
 * directory, where an older copy also has older GTIDs. Spec: ID-14
 */
import type { ProblemReport } from "#shared/domain/messages.ts";
import { problemReport } from "../../engine.ts";
import { Refusal } from "../../refusal.ts";
import { textOf } from "../connection/connection.ts";
import { ask, type Control } from "../control.ts";
import { type Metadata, readMetadata, updateMetadata } from "../server/metadata.ts";
import type { Gtids } from "./find.ts";
import { cut } from "./statements.ts";

const MAX_SHOWN = 150;

export interface Sighting {
  gtids: string;
  /** The value of `Probe.life`, which changes when the server may have restarted. */
  life: number;
  /**
   * Whether the server is expected to keep these GTIDs. An operator may remove errant ones, and so may a running task.
   */
  isLasting: boolean;
}

export class LogHistory {
  readonly #gtids: Gtids;
  readonly #dataDirectory: string;
  #seen: Sighting | null = null;
  #trouble: ProblemReport | null = null;
  #wroteUnlogged = false;

  constructor(gtids: Gtids, dataDirectory: string) {
    this.#gtids = gtids;
    this.#dataDirectory = dataDirectory;
  }

  /** The problems as of the last successful probe. */
  get troubles(): ProblemReport[] {
    return this.#trouble ? [this.#trouble] : [];
  }

  /**
   * Whether the binary log contains everything that the server has written, as far as the agent has seen. Spec: FENCE-7
   */
  get isUnbroken(): boolean {
    const { hasLogGap, wroteUnlogged } = readMetadata(this.#dataDirectory);
    return this.#trouble === null && !this.#wroteUnlogged && !wroteUnlogged && !hasLogGap;
  }

  /**
   * Records the GTIDs that a probe has seen. The metadata file is written only once for each start of the server,
   * because a hanging disk would block the agent.
   */
  note(sighting: Sighting): void {
    const had = this.#forgottenIn(sighting);
    this.#trouble = had === null ? null : resetReport(had, sighting.gtids);
    if (had !== null) return this.#store({ hadGtids: had });
    if (!sighting.isLasting || sighting.gtids === "") return;
    if (this.#seen?.life !== sighting.life) this.#store({ hadGtids: sighting.gtids });
    this.#seen = sighting;
  }

  /** Records that the server accepts writes and does not log all of them. */
  noteUnlogged(): void {
    this.#wroteUnlogged = true;
    this.#store({ wroteUnlogged: true });
  }

  /**
   * Fails with `log-reset`. After a reset the replica would request all transactions that are missing from its GTIDs,
   * and apply them a second time.
   */
  async assertNotReset(control: Control, life: number): Promise<void> {
    const [row] = await ask(control, `SELECT @@global.${this.#gtids.variable} AS gtids`);
    const gtids = textOf(row?.["gtids"]);
    const had = this.#forgottenIn({ gtids, life });
    if (had !== null) throw new Refusal("log-reset", `its binary log was reset: ${resetReport(had, gtids).detail}`);
  }

  /** Accepts the binary log as it is from now on, because the server was rebuilt, or begins a reign. */
  forget(): void {
    [this.#seen, this.#trouble, this.#wroteUnlogged] = [null, null, false];
    this.#store({ hadGtids: "", wroteUnlogged: false });
  }

  /** Returns the GTIDs that the server once had, if some of them are missing now, and otherwise null. */
  #forgottenIn({ gtids, life }: Pick<Sighting, "gtids" | "life">): string | null {
    const had = this.#seen?.life === life ? this.#seen.gtids : readMetadata(this.#dataDirectory).hadGtids;
    if (had === "") return null;
    const isKept = this.#gtids.hasKept?.(gtids, had) ?? this.#gtids.compare(had, gtids, this.#dataDirectory) === null;
    return isKept ? null : had;
  }

  #store(change: Partial<Metadata>): void {
    try {
      updateMetadata(this.#dataDirectory, change);
    } catch {
      // A full disk must not make the server look unresponsive. This process still remembers.
    }
  }
}

function resetReport(had: string, has: string): ProblemReport {
  const show = (gtids: string): string => cut(gtids.replaceAll("\n", ""), MAX_SHOWN) || "none";
  return problemReport("log-reset", `it had ${show(had)}, and has ${show(has)}`);
}
