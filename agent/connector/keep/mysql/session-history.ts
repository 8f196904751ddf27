/**
 * Records the state that the requests of a MariaDB or MySQL session have left behind, as far as their SQL texts and
 * responses show. Spec: KEEP-3
 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { Losses, type SqlRequest, USES_TABLE } from "./losses.ts";
import type { ResponseTracker } from "./response-tracker.ts";
import { copyString, MAX_USER_VARIABLES } from "./sql-text.ts";
import { Tally } from "./tally.ts";

const MAX_REMEMBERED_TEXT = 1_024;
/** A SET of session variables to constants, which has the same effect after every reset. */
const CONSTANT_SET =
  /^set (?!.*\b(?:role|password|transaction|statement|resource|global|persist\w*|default)\b)[\w\s=,.:+'-]{1,1000}$/i;
const MAX_SETS_AFTER_RESET = 8;
/** Putting back a larger FOUND_ROWS() would make the client wait. */
const MAX_FOUND_ROWS_FOR_SNAPSHOT = 1_000;

export class SessionHistory {
  readonly losses: Losses;
  /** The counts since the login at the current server, or since the session was last reset. */
  tally: Tally;
  /** Increases whenever the database or a setting that affects the parsing of statements changes. */
  context = 0;
  /** The user variables that the session's statements have named, or null if some may be unknown. */
  variables: Set<string> | null = new Set();
  blocker: CutReason | null = null;
  hasRunDynamic = false;
  hasTraced = false;
  wasReset = false;
  /** Everything that has changed the state since the last reset, or null unless that is a few constant SETs. */
  setsAfterReset: string[] | null = null;
  /** A named lock shows only when it is released, which a snapshot must not do. Spec: KEEP-8 */
  mayHoldLock = false;
  hasSeeded = false;
  readsInsertId = false;
  /** What the latest statements have left, and the connector's queries would overwrite for good. */
  readonly #fragile = { warnings: false, rowCount: false, foundRows: false };
  readonly #isMariadb: boolean;
  /**
   * The text of the request that last changed each setting. Pools repeat such requests, and a repetition is not a
   * change.
   */
  readonly #changes = new Map<string, string>();

  constructor(isMariadb: boolean) {
    this.#isMariadb = isMariadb;
    this.tally = new Tally(isMariadb);
    this.losses = new Losses(isMariadb);
  }

  /** Whether the connector's queries would lose something that the client may be about to read. Spec: KEEP-8 */
  get hasFragileDiagnostics(): boolean {
    return Object.values(this.#fragile).includes(true);
  }

  /** A reset turns profiling off. The profiles survive it, but the counters that would reveal them do not. */
  get mayHaveProfiles(): boolean {
    return this.hasTraced || this.wasReset;
  }

  get mayHaveWarnings(): boolean {
    return this.#fragile.warnings;
  }

  /** Whether `end` needs the text of a prepared statement. */
  get needsText(): boolean {
    return !this.losses.isEmpty || this.#fragile.warnings;
  }

  begin({ effects, text, isComplete, isPrepared }: SqlRequest): void {
    for (const setting of [...effects.settings, ...(effects.changesDatabase ? ["database"] : [])])
      this.change(setting, isPrepared || !isComplete ? null : text);
    if (effects.plainCommand === null || !isComplete) {
      const isRepeatable =
        isComplete && !isPrepared && CONSTANT_SET.test(text) && !effects.seeds && !effects.usesInsertId;
      const sets = this.setsAfterReset;
      this.setsAfterReset =
        sets && isRepeatable && sets.length < MAX_SETS_AFTER_RESET ? [...sets, copyString(text)] : null;
    }
    if (effects.flushes) this.blocker ??= "locks";
    if (effects.seeds && !this.#isMariadb) this.blocker ??= "hidden-state";
    this.hasRunDynamic ||= effects.isDynamic;
    this.hasTraced ||= effects.traces;
    this.mayHoldLock ||= effects.takesLock || !isComplete;
    this.hasSeeded ||= effects.seeds;
    this.readsInsertId ||= effects.usesInsertId;
    for (const { name } of effects.variables) this.variables?.add(name);
    if (!isComplete || (this.variables?.size ?? 0) > MAX_USER_VARIABLES) this.variables = null;
  }

  end(request: SqlRequest, outcome: ResponseTracker): void {
    const { effects, counted, text } = request;
    this.#recordDiagnostics(request, outcome);
    this.tally.add(counted, outcome);
    if (outcome.results > 1 && !effects.isDynamic) this.tally.addFurther(text, outcome.results);
    this.losses.overwrite(text, outcome);
    // A repeated request normally does not count as a change. But a request that has failed may succeed the next time,
    // so forget the remembered texts.
    if (outcome.error !== null && (effects.changesDatabase || effects.settings.length > 0)) this.#changes.clear();
    if (outcome.results === 0) return;
    this.blocker ??= effects.blocker;
    if (effects.createsTable) this.tally.tables += 1;
  }

  #recordDiagnostics({ effects, text }: SqlRequest, outcome: ResponseTracker): void {
    const { error, warnings, affectedRows, rows, results } = outcome;
    const fragile = this.#fragile;
    // SHOW keeps the warnings, and so does any statement without a table on MariaDB.
    const keepsWarnings =
      fragile.warnings && (this.#isMariadb ? !USES_TABLE.test(text) : /\b(?:show|get)\b/i.test(text));
    fragile.warnings = error !== null || warnings > 0 || keepsWarnings;
    fragile.rowCount = affectedRows > 1;
    const isLarge = (rows ?? 0) > MAX_FOUND_ROWS_FOR_SNAPSHOT || effects.countsRows;
    // Only the rows of a single SELECT show what FOUND_ROWS() is now.
    const isKnown = rows !== null && results === 1 && effects.maySelect && effects.plainCommand !== "show";
    fragile.foundRows = isLarge || (!isKnown && (fragile.foundRows || effects.maySelect));
  }

  /**
   * Records a change of a setting or of the database. `text` is the request, or null if repeating it may have a
   * different effect.
   */
  change(setting: string, text: string | null): void {
    if (text !== this.#changes.get(setting)) this.context += 1;
    // Do not remember a text with a user variable, which may have another value next time.
    if (text === null || text.length > MAX_REMEMBERED_TEXT || /(?<!@)@(?!@)/.test(text)) this.#changes.delete(setting);
    else this.#changes.set(setting, text);
  }

  /** Called when the server's counters start again from zero. */
  restart(): void {
    this.tally = new Tally(this.#isMariadb);
    this.hasRunDynamic = this.mayHoldLock = false;
  }

  /** Called after COM_RESET_CONNECTION or COM_CHANGE_USER. */
  reset(): void {
    this.restart();
    this.losses.reset();
    this.#changes.clear();
    this.hasTraced = false;
    this.setsAfterReset = [];
    [this.variables, this.blocker, this.wasReset] = [new Set(), null, true];
  }
}
