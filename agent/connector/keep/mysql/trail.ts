/** What the requests of a session of MariaDB or MySQL have left behind, as far as their texts and answers show. Spec: KEEP-3 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { Losses, type Request } from "./losses.ts";
import { MAX_USER_VARIABLES } from "./sql-text.ts";
import { type Outcome, Tally } from "./tally.ts";

const MAX_REMEMBERED_TEXT = 1_024;

export class Trail {
  readonly losses: Losses;
  /** Since the login at the present server, or since the session was reset. */
  tally: Tally;
  /** Counts the changes of the database and of the settings under which a text is prepared. */
  context = 0;
  /** The user variables that its texts have named; null if not all are known. */
  variables: Set<string> | null = new Set();
  obstacle: CutReason | null = null;
  hasRunDynamic = false;
  hasTraced = false;
  wasReset = false;
  readonly #isMariadb: boolean;
  /** The requests that made the latest change of each setting. Pools repeat them, which changes nothing. */
  readonly #changes = new Map<string, string>();

  constructor(isMariadb: boolean) {
    this.#isMariadb = isMariadb;
    this.tally = new Tally(isMariadb);
    this.losses = new Losses(isMariadb);
  }

  begin({ effects, text, isWhole, isPrepared }: Request): void {
    for (const what of [...effects.settings, ...(effects.uses ? ["database"] : [])])
      this.change(what, isPrepared || !isWhole ? null : text);
    if (effects.flushes) this.obstacle ??= "locks";
    if (effects.seeds && !this.#isMariadb) this.obstacle ??= "hidden-state";
    this.hasRunDynamic ||= effects.isDynamic;
    this.hasTraced ||= effects.traces;
    for (const { name } of effects.variables) this.variables?.add(name);
    if (!isWhole || (this.variables?.size ?? 0) > MAX_USER_VARIABLES) this.variables = null;
  }

  end(request: Request, outcome: Outcome): void {
    const { effects, counted, text } = request;
    this.tally.add(counted, outcome);
    if (outcome.results > 1 && !effects.isDynamic) this.tally.addFurther(text, outcome.results);
    this.losses.overwrite(text, outcome);
    // A change that has failed may succeed when it is repeated.
    if (outcome.error !== null && (effects.uses || effects.settings.length > 0)) this.#changes.clear();
    if (outcome.results === 0) return;
    this.obstacle ??= effects.leaves;
    if (effects.createsTable) this.tally.tables += 1;
  }

  /** `text`: the request; null if the same one may have another effect next time. */
  change(what: string, text: string | null): void {
    if (text !== this.#changes.get(what)) this.context += 1;
    // A user variable may have another value next time.
    if (text === null || text.length > MAX_REMEMBERED_TEXT || /(?<!@)@(?!@)/.test(text)) this.#changes.delete(what);
    else this.#changes.set(what, text);
  }

  /** The server counts from nothing. */
  restart(): void {
    this.tally = new Tally(this.#isMariadb);
    this.hasRunDynamic = false;
  }

  /** The client has reset the connection. */
  reset(): void {
    this.restart();
    this.losses.reset();
    this.#changes.clear();
    // Profiles outlast the reset, and the counters that would tell of them do not.
    this.hasTraced = true;
    [this.variables, this.obstacle, this.wasReset] = [new Set(), null, true];
  }
}
