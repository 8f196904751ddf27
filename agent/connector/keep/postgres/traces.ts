/** Records what a session's own statements reveal about state that cannot be queried from the server. Spec: KEEP-3 */
import { isAscii, isUtf8 } from "node:buffer";
import { createHash } from "node:crypto";
import { LateNames } from "./late-names.ts";
import {
  stripNonCode,
  dependsOnParsing,
  leavesHiddenState,
  type SettingMention,
  findSettingMentions,
  findNumbers,
  findQuotedNames,
  type SessionEffect,
  classifyMention,
} from "./sql-text.ts";
import { WordFilter } from "./words.ts";

/**
 * A session does not move if it has more custom settings than this, or more statements that take a setting's name as a
 * parameter.
 */
export const MAX_NAMES = 1_000;
const MAX_COMMON_NAMES = 256;
const MAX_NUMBERS = 64;
const MAX_PARSINGS = 4_096;
const [SET_CONFIG_OID, SETSEED_OID, FIRST_USER_OID] = [2_078, 1_599, 16_384];

/** The conditions under which a statement was parsed. */
export interface ParseConditions {
  /** How often the settings that affect the parsing of literals had changed by then. */
  changes: number;
  /** Something had run since the last ReadyForQuery, so the server may not have reported a change yet. */
  isMidway: boolean;
}

/** What a snapshot is told of the session's later traffic. See `PostgresSnapshot`. */
export interface SnapshotObserver {
  /** The session has sent something that may have changed its state. */
  isStale: boolean;
  /** The session has sent any request. */
  hasRun: boolean;
  readonly readsBinds: boolean;
  inspectSql: (code: string, isQuery: boolean) => void;
  inspectMention: (mention: SettingMention) => void;
  prepareStatement: (name: string) => void;
  closeStatement: (name: string) => void;
  bindStatement: (name: string) => void;
  recordError: () => void;
  recordAllAnswered: () => void;
}

export class SessionTraces {
  /** The names of custom settings, which no catalog lists. */
  readonly names = new Set<string>();
  readonly effects = new Set<SessionEffect>();
  readonly words = new WordFilter();
  readonly late = new LateNames();
  /**
   * The words sent up to the last change of a setting that affects the parsing of literals. It is null before the first
   * change.
   */
  wordsAtChange: WordFilter | null = null;
  changes = 0;
  isTooLarge = false;
  /** A listener needs no snapshot, and operators look for its LISTEN in `pg_stat_activity`. Spec: KEEP-9 */
  mayListen = false;
  /** Whether `client_encoding` and `server_encoding` are both UTF8. */
  isUnicode = true;
  hasStandardStrings = true;
  /** The names of the settings that were queried at the session's last move. It is null before the first move. */
  queriedNames: ReadonlySet<string> | null = null;
  /** The session has moved after it set transaction-local settings with computed names. */
  mayLackLocals = false;
  /**
   * The session is about to call `current_setting(name, true)` for a setting that a move may have lost, which would
   * return NULL instead of failing.
   */
  readsLostSetting = false;
  /** The latest snapshot of the session's state, which is told of everything that may change that state. */
  snapshot: SnapshotObserver | null = null;
  readonly #common: Set<string>;
  /** The latest numbers that appeared in statements that set a setting with a dot in its name. */
  #numbers: number[] = [];
  /** By digest of the SQL text, the conditions of its earliest Parse, because a later one may have failed. */
  readonly #parsings = new Map<number, ParseConditions>();

  /**
   * `common` holds the names of custom settings that any session has used recently. They are shared because the
   * sessions of one application read the same settings sooner or later.
   */
  constructor(common = new Set<string>()) {
    this.#common = common;
  }

  /**
   * Inspects an SQL text from the client, or a later part of a long one. If it `hasParameters`, returns the mentions
   * whose names are parameters.
   */
  inspectSql(text: string, { hasParameters, isLater }: { hasParameters: boolean; isLater: boolean }): SettingMention[] {
    const code = isLater || !this.hasStandardStrings ? text : stripNonCode(text);
    this.words.add(code);
    this.mayListen = this.mayListen ? !/\b(?:unlisten|discard)\b/i.test(code) : /^\s{0,64}listen\s/i.test(code);
    this.snapshot?.inspectSql(code, !hasParameters);
    if (leavesHiddenState(text)) this.effects.add("hidden");
    const mentions = findSettingMentions(text);
    if (this.queriedNames !== null) this.late.beginText(text, mentions);
    const setsDotted = mentions.some(
      ({ use, name }) => use === "set" && typeof name === "string" && name.includes("."),
    );
    if (setsDotted || /set_limit/i.test(text))
      this.#numbers = [...new Set([...this.#numbers, ...findNumbers(text)])].slice(-MAX_NUMBERS);
    if (mentions.length === 0) return mentions;
    const isBound = ({ name }: SettingMention): boolean => hasParameters && typeof name === "number";
    const written = mentions.filter((mention) => !isBound(mention));
    for (const mention of written) this.recordMention(mention);
    const computed = written.filter(({ name }) => typeof name !== "string");
    const use = computed.some((mention) => mention.use === "peek") ? "peek" : "read";
    if (computed.length > 0) for (const name of findQuotedNames(text)) this.recordMention({ use, name });
    return mentions.filter(isBound);
  }

  recordMention({ use, name }: SettingMention): void {
    const bytes = Buffer.from(typeof name === "string" ? name : "", "latin1");
    const isLegible = isAscii(bytes) || (this.isUnicode && isUtf8(bytes));
    const effect = classifyMention({ use, name: isLegible ? name : null });
    if (effect !== null) this.effects.add(effect);
    this.snapshot?.inspectMention({ use, name: isLegible ? name : null });
    if (effect === "peek-unknown" && this.mayLackLocals) this.readsLostSetting = true;
    if (name === "lc_monetary" && effect !== null) this.parsingChanged();
    if (typeof name !== "string" || !isLegible || !name.includes(".")) return;
    // Store a copy, because a substring keeps the whole original string in memory.
    const copy = bytes.toString("latin1");
    const isSet = use === "set" || use === "set-local";
    if (isSet && this.late.has(name)) this.late.set(copy, use === "set-local");
    this.readsLostSetting ||= !isSet && this.late.isInDoubt(name);
    if (this.names.has(name)) return;
    if (isAscii(bytes)) this.#share(copy);
    const mayBeLost = this.queriedNames !== null && !this.queriedNames.has(name);
    if (mayBeLost && use === "peek") this.readsLostSetting = true;
    if (mayBeLost && use === "read") return;
    if (this.names.size >= MAX_NAMES) return void (this.isTooLarge = true);
    this.names.add(copy);
    if (mayBeLost && isSet) this.late.set(copy, use === "set-local");
  }

  /**
   * Whether a setting's value, which the server shows rounded, is exact. The value must be the default or a number that
   * the session wrote. Also, the session must not have written a more precise number that rounds to it.
   */
  isExact({ shown, isDefault }: { shown: number; isDefault: boolean }): boolean {
    const close = this.#numbers.filter((number) => Math.abs(number - shown) <= Math.abs(shown) * 1e-5);
    return close.every((number) => number === shown) && (isDefault || close.length > 0);
  }

  /** Records the custom settings in the StartupMessage, where they can be parameters or part of `options`. */
  recordStartup(packet: Buffer): void {
    const names = packet.toString("latin1").match(/[a-z_][\w$]{0,63}(?:\.[\w$]{1,63}){1,8}/gi) ?? [];
    for (const name of names.slice(0, MAX_NAMES / 2)) this.names.add(name.toLowerCase());
  }

  /** Records a FunctionCall message of the fast-path interface. */
  recordFunctionCall(oid: number): void {
    this.outdateSnapshot();
    if (oid === SET_CONFIG_OID) this.effects.add("set-unknown").add("set-parsing");
    if (oid === SETSEED_OID) this.effects.add("hidden");
    if (oid >= FIRST_USER_OID) this.words.addAll();
  }

  outdateSnapshot(): void {
    if (this.snapshot) this.snapshot.isStale = true;
  }

  parsingChanged(): void {
    this.changes += 1;
    this.wordsAtChange = new WordFilter(this.words);
  }

  recordPrepare(text: string, isMidway: boolean): void {
    if (this.#parsings.size >= MAX_PARSINGS || !dependsOnParsing(text)) return;
    const key = hashSql(text);
    const earliest = this.#parsings.get(key) ?? { changes: this.changes, isMidway };
    this.#parsings.set(key, { changes: earliest.changes, isMidway: isMidway || earliest.isMidway });
  }

  /**
   * Returns the conditions under which this text was prepared. For a statement that the connector has not seen, such as
   * one that a function prepared, the worst case is assumed.
   */
  getParseConditions(text: string): ParseConditions {
    return (this.#parsings.size < MAX_PARSINGS && this.#parsings.get(hashSql(text))) || { changes: 0, isMidway: true };
  }

  #share(name: string): void {
    this.#common.delete(name);
    this.#common.add(name);
    const [oldest = ""] = this.#common;
    if (this.#common.size > MAX_COMMON_NAMES) this.#common.delete(oldest);
  }
}

function hashSql(text: string): number {
  return createHash("sha256").update(text, "latin1").digest().readUIntBE(0, 6);
}
