/**
 * Follows a PostgreSQL session after its state was read, to tell whether that state is still the session's. Only the
 * session's own requests are judged here. What its statements may have run is judged with the catalog. Spec: KEEP-8
 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { UnnamedStatement } from "./activity.ts";
import type { Catalog } from "./catalog.ts";
import { readCString } from "./messages.ts";
import type { SavedSettings } from "./settings.ts";
import { classifyMention, findSettingMentions, type SettingMention, stripNonCode } from "./sql-text.ts";
import type { SavedStatements } from "./statements.ts";
import { mayRequestChangeState } from "./state-changes.ts";
import type { SessionTraces, SnapshotObserver } from "./traces.ts";

/** A session that prepares more statements than this needs a new snapshot, even if it closes them again. */
const MAX_ADDED_STATEMENTS = 100;
/** Pools send these when they get a connection back. */
const RESETS = /\b(?:reset all|set session authorization default|discard (?:temp|temporary|sequences))\b/gi;
const DEALLOCATE = /^deallocate ([a-z_][a-z0-9_]{0,62})$/;

export interface PostgresSessionState {
  settings: SavedSettings;
  statements: SavedStatements;
  /** Whether the session has set transaction-local settings with computed names. See `SessionTraces`. */
  mayLackLocals: boolean;
  /** Where the server's WAL ended when a snapshot was taken. All commits that the session had made are before that. */
  walEnd?: string;
}

export class PostgresSnapshot implements SnapshotObserver {
  readonly state: PostgresSessionState;
  isStale = false;
  hasRun = false;
  /** The prepared statements that change the state each time they are executed. */
  readonly #changing = new Set<string>();
  readonly #known: ReadonlySet<string>;
  /** The custom settings that the session was asked for. */
  readonly #queried: ReadonlySet<string>;
  /** The statements prepared since. Some drivers prepare every statement under a new name, and close it after one use. */
  readonly #added = new Set<string>();
  /** Whether a request that has not been answered yet prepares or closes a named statement. */
  #isChangingStatements = false;

  constructor(state: PostgresSessionState, unnamed: UnnamedStatement | null) {
    this.state = state;
    const { named, outdated } = state.statements;
    const all = [...named, ...(outdated?.statements ?? [])];
    this.#known = new Set(all.map(({ name }) => name));
    this.#queried = new Set(state.settings.names);
    for (const { name, text } of all) if (this.#changesAtEachUse(text)) this.#changing.add(name);
    // The server may have an unnamed statement whose text the connector did not keep.
    if (!unnamed || this.#changesAtEachUse(readCString(unnamed.parse, 1))) this.#changing.add("");
  }

  get readsBinds(): boolean {
    return !this.isStale && this.#changing.size > 0;
  }

  /**
   * Returns why the session cannot continue from this snapshot, or null if it can. The answer is certain only with a
   * catalog that was read after the session's last request.
   */
  findBlocker(traces: SessionTraces, catalog: Catalog): CutReason | null {
    const { present } = this.state.settings;
    // The coordinator does not know of commits that this session was told of before a replica had them.
    const isUnsynced = /^(?:off|local)$/.test(present.values.get("synchronous_commit") ?? "");
    if (isUnsynced || traces.effects.has("unsynced") || catalog.reaches(traces.words, "unsynced"))
      return "unsynced-commits";
    if (this.isStale || this.#added.size > 0) return "not-saved";
    if (this.hasRun && catalog.reaches(traces.words, "changes-state")) return "not-saved";
    // A function that was created after the catalog had been read may have set something that nobody asked for.
    return [...catalog.names].every((name) => this.#queried.has(name)) ? null : "not-saved";
  }

  /** `code` is the text of a Query or Parse, without the strings and comments that are certainly not executed. */
  inspectSql(code: string, isQuery: boolean): void {
    if (this.isStale || !mayRequestChangeState(code)) return;
    const closed = isQuery ? DEALLOCATE.exec(code.trim().toLowerCase())?.[1] : undefined;
    if (closed !== undefined && closed !== "all") return this.closeStatement(closed);
    const { settings, statements } = this.state;
    const { own, values } = settings.present;
    // A reset does nothing to a session that has only what it got at its login.
    const isAsAtLogin =
      own.size === 0 && [...values].every(([name, value]) => settings.initial.values.get(name) === value);
    const hasStatements =
      statements.named.length + (statements.outdated?.statements.length ?? 0) + this.#added.size > 0;
    const rest = code.replaceAll(RESETS, "select").replaceAll(/\bdiscard all\b/gi, hasStatements ? "$&" : "select");
    this.isStale = !isAsAtLogin || mayRequestChangeState(rest);
  }

  inspectMention(mention: SettingMention): void {
    this.isStale ||= this.#changesSetting(mention);
  }

  /** Called for each Parse, and with the empty name for each Query, which also replaces the unnamed statement. */
  prepareStatement(name: string): void {
    // This runs for every query, and `delete` is slow even on an empty set.
    if (name === "") return void (this.#changing.size > 0 && this.#changing.delete(name));
    this.#isChangingStatements = true;
    this.isStale ||= this.#known.has(name) || this.#added.size >= MAX_ADDED_STATEMENTS;
    if (!this.isStale) this.#added.add(name);
  }

  closeStatement(name: string): void {
    this.#isChangingStatements = true;
    this.isStale ||= !this.#added.delete(name);
  }

  bindStatement(name: string): void {
    this.isStale ||= this.#changing.has(name);
  }

  /** After an error the server skips requests, so it is not known which statements exist. */
  recordError(): void {
    this.isStale ||= this.#isChangingStatements;
  }

  recordAllAnswered(): void {
    this.#isChangingStatements = false;
  }

  /** A setting whose name is a parameter is judged when it is bound. */
  #changesAtEachUse(text: string): boolean {
    const mentions = findSettingMentions(text).filter(({ name }) => typeof name !== "number");
    return mayRequestChangeState(stripNonCode(text)) || mentions.some((mention) => this.#changesSetting(mention));
  }

  #changesSetting(mention: SettingMention): boolean {
    const { use, name } = mention;
    if (use !== "set-local") return use === "set";
    if (typeof name !== "string" || classifyMention(mention) !== null) return true;
    // The first SET LOCAL of a custom setting creates it for good: it then reads as an empty string instead of NULL.
    return name.includes(".") && !this.state.settings.present.values.has(name);
  }
}
