/**
 * Reads the state of an idle PostgreSQL session, and restores it in a session on another server. Spec: KEEP-1, KEEP-3
 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { Channel } from "../channel.ts";
import type { Activity } from "./activity.ts";
import { type Catalog, Catalogs } from "./catalog.ts";
import type { Message } from "./messages.ts";
import { Questions, statement } from "./questions.ts";
import { giveSettings, type Settings, takeSettings } from "./settings.ts";
import { ASK_STATEMENTS, checkStatements, prepareAgain, type Statements } from "./statements.ts";
import { nameOf, type Sign } from "./texts.ts";
import type { Traces } from "./traces.ts";
import { CannotMove } from "../errors.ts";

export interface SessionState {
  settings: Settings;
  statements: Statements;
}

/** Returns a `CutReason` in a row for each thing that the session holds and that cannot move. */
const ASK_HOLDINGS = statement(`
  SELECT 'temporary-objects'::pg_catalog.text WHERE pg_catalog.pg_my_temp_schema() <> 0 AND EXISTS (
    SELECT FROM pg_catalog.pg_depend
    WHERE refclassid = 'pg_catalog.pg_namespace'::pg_catalog.regclass AND refobjid = pg_catalog.pg_my_temp_schema())
  UNION ALL SELECT 'locks' WHERE EXISTS (
    SELECT FROM pg_catalog.pg_lock_status() WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid())
  UNION ALL SELECT 'cursors' FROM pg_catalog.pg_cursor() WHERE is_holdable
  UNION ALL SELECT 'listen' FROM pg_catalog.pg_listening_channels()`);

/** Each connector has one instance. */
export class States {
  /** The custom settings that any session has named recently. See `SessionTraces`. */
  readonly commonNames = new Set<string>();
  readonly #declared: string[];
  readonly #catalogs = new Catalogs();

  /**
   * `declared` holds the names in `keep_settings`. If there are any, they are assumed to cover every setting whose name
   * is computed.
   */
  constructor(declared: readonly string[]) {
    this.#declared = declared.flatMap((name) => nameOf(Buffer.from(name).toString("latin1")) ?? []);
  }

  /**
   * Returns why the session cannot move, judging by its own statements. With `catalog`, it also considers the objects
   * that those may have run.
   */
  obstacleOf(traces: Traces, catalog?: Catalog): CutReason | null {
    const { isTooLarge, wordsAtChange } = traces;
    const has = (sign: Sign): boolean => shows(sign, traces, catalog);
    if (isTooLarge) return "too-large";
    if (has("hidden") || (wordsAtChange && catalog?.reaches(wordsAtChange, "dates"))) return "hidden-state";
    // A transaction-local setting leaves only an empty string instead of NULL, and that is restored for every name that
    // is known to be read.
    const mayLose = has("set-unknown") || (has("set-local-unknown") && has("peek-unknown"));
    return mayLose && this.#declared.length === 0 ? "unknown-settings" : null;
  }

  async readCatalog(server: Channel, database: string): Promise<void> {
    await this.#catalogs.get(database, new Questions(server), performance.now());
  }

  /**
   * Returns the session's state, after which the session cannot be used, or the reason why it must stay.
   * `asyncMessages` holds what the server has sent for the client in the meantime.
   */
  async take(
    server: Channel,
    { database, activity }: { database: string; activity: Activity },
  ): Promise<{ state: SessionState | CutReason; unasked: Message[] }> {
    const questions = new Questions(server);
    const { traces, unnamed } = activity;
    const unasked: Message[] = [];
    const hear = (): void => {
      for (const said of questions.unasked.splice(0)) {
        unasked.push(said);
        if (said.type === "S") activity.report(said.body);
      }
    };
    const stays = (reason: CutReason): { state: CutReason; unasked: Message[] } => {
      hear();
      return { state: reason, unasked };
    };
    const [holdings, rows = []] = await questions.results(ASK_HOLDINGS, ASK_STATEMENTS);
    const held = holdings?.[0]?.[0] as CutReason | undefined;
    if (held) return stays(held);
    const catalog = await this.#catalogs.get(database, questions, activity.idleSinceMs);
    // An idle session learns of a reloaded configuration only at its next query, so ParameterStatus messages may just
    // have arrived.
    hear();
    const obstacle = this.obstacleOf(traces, catalog);
    if (obstacle) return stays(obstacle);
    const setsParsing = shows("set-parsing", traces, catalog);
    const statements = await checkStatements(questions, rows, { traces, unnamed, setsParsing });
    if (typeof statements === "string") return stays(statements);
    hear();
    traces.mayLackLocals ||= this.#declared.length === 0 && shows("set-local-unknown", traces, catalog);
    const lists = [this.#declared, this.commonNames, catalog.names, traces.names, traces.asked ?? []];
    const settings = await takeSettings(questions, new Set(lists.flatMap((list) => Array.from(list))));
    if (!settings.present.rounded.every((number) => traces.isExact(number))) throw new CannotMove("hidden-state");
    return { state: { settings, statements }, unasked };
  }

  /**
   * Rejects unless the new session ends up with the same state. Returns the bodies of the ParameterStatus messages that
   * the server has sent.
   */
  async give(server: Channel, { settings, statements }: SessionState, activity: Activity): Promise<Buffer[]> {
    const questions = new Questions(server);
    await giveSettings(questions, settings);
    activity.moved({ hasUnnamed: await prepareAgain(questions, statements) });
    activity.traces.asked = new Set(settings.names);
    return questions.unasked.filter(({ type }) => type === "S").map(({ body }) => body);
  }
}

function shows(sign: Sign, { signs, words }: Traces, catalog: Catalog | undefined): boolean {
  return signs.has(sign) || catalog?.reaches(words, sign) === true;
}
