/**
 * Finds in a request's SQL text the effects on the session that cannot be queried from the server afterwards.
 * Spec: KEEP-5
 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { stripCommentsAndStrings, copyString, type VariableMention, findUserVariables } from "./sql-text.ts";

export interface SqlEffects {
  /** The text may contain USE. */
  changesDatabase: boolean;
  /** The settings in `FIXED_AT_PREPARATION` that the text may change. */
  settings: string[];
  /** The text may set characteristics for the next transaction only, as SET TRANSACTION does. */
  setsNextTransaction: boolean;
  /** The text may seed RAND() or set `insert_id`. */
  seeds: boolean;
  /** The text may turn `profiling` or `optimizer_trace` on or off. */
  traces: boolean;
  /** The text has SQL_CALC_FOUND_ROWS, which leaves a number for FOUND_ROWS(). */
  countsRows: boolean;
  /** The text may run a SELECT whose rows the client does not get, and whose number it leaves for FOUND_ROWS(). */
  maySelect: boolean;
  /** The text may contain FLUSH, which can take a global lock or clear the session's counters. */
  flushes: boolean;
  /**
   * The text may run statements that are defined elsewhere or depend on conditions, through EXECUTE or a compound
   * statement.
   */
  isDynamic: boolean;
  /** Set if the text certainly begins with a statement after which the session cannot move. */
  blocker: CutReason | null;
  /** The text certainly begins with CREATE TABLE for a permanent table. */
  createsTable: boolean;
  /** The text is certainly a COMMIT or ROLLBACK of the whole transaction. */
  endsTransaction: boolean;
  /**
   * The text's first word, if it is one statement that certainly changes nothing that a snapshot has, unless it runs
   * stored programs that do. Otherwise null.
   */
  plainCommand: string | null;
  /** The text may take a named lock. */
  takesLock: boolean;
  /** The text may read or set LAST_INSERT_ID(). */
  usesInsertId: boolean;
  /** The user variables that the text names. */
  variables: VariableMention[];
}

const KEYWORDS = /(?<![a-z_])(?:use|set|flush|sql_calc_found_rows|execute|end)\b/gi;
/**
 * Matches what can precede a statement: the start of the text, a semicolon, the end of a comment, the opening of a
 * versioned comment, or the FOR of MariaDB's SET STATEMENT.
 */
const BEFORE_STATEMENT = /(?:^|;|\*\/|\/\*M?!\d{0,6}|\bfor)$/i;
const ANYWHERE = new Set(["sql_calc_found_rows", "execute", "end"]);
const LOOK_BEHIND = 64;
/** Whether autocommit is on is known from every response. */
const KEEPS_STATE =
  /^[\s(]{0,64}(select|insert|update|delete|replace|with|begin|start|commit|rollback|savepoint|release|show|set(?= autocommit ?= ?[01] ?;?$))\b/i;
/** The functions of the `sys` schema set user variables, and no catalog lists them. */
const RARE_FUNCTIONS = /get_lock|last_insert_id|@@[\w.`\s]{0,64}identity|\bsys\b/gi;

/** The pattern expects a text in which whitespace and comments are collapsed to single spaces. */
export const NEXT_TRANSACTION = /set transaction\b|@@`?(?:tx|transaction)_(?:isolation|read_only)`? ?:?=/i;
/** MySQL shows neither the seed of RAND(), nor whether `insert_id` was set to 0. */
export const SEED = /rand_seed|(?<!last_)insert_id/i;
const CHARACTER_SET = "names|charset|character|character_set_client|character_set_connection|collation_connection";
/** The server reads these settings when it prepares a statement, and not again when it executes it. */
export const FIXED_AT_PREPARATION = new RegExp(
  String.raw`\b(?:(${CHARACTER_SET})|sql_mode|old_mode|old|time_zone|lc_time_names|div_precision_increment|group_concat_max_len|default_week_format|default_regex_flags|block_encryption_mode|sql_auto_is_null|default_collation_for_utf8mb4|character_set_collations)\b(?!\.)`,
  "gi",
);

/**
 * In case of doubt, an effect is reported. `isAligned` is false if other bytes, such as query attributes, precede the
 * statement.
 */
export function findEffects(text: string, isAligned: boolean): SqlEffects {
  const found = findKeywords(text);
  const has = (word: string): boolean => found.has(word) || (!isAligned && text.toLowerCase().includes(word));
  const sets = has("set") ? (isAligned ? stripCommentsAndStrings(text) : text) : "";
  const [variables, rare] = [findUserVariables(text), text.match(RARE_FUNCTIONS)?.join() ?? ""];
  return {
    changesDatabase: has("use"),
    settings: sets === "" ? [] : findSettings(sets),
    setsNextTransaction: NEXT_TRANSACTION.test(sets),
    seeds: SEED.test(sets),
    traces: /profiling|optimizer_trace/i.test(sets),
    countsRows: has("sql_calc_found_rows"),
    maySelect: /select|call|execute/i.test(text),
    flushes: has("flush"),
    isDynamic: has("execute") || (has("end") && text.includes(";")),
    blocker: findBlocker(text),
    createsTable: /^\s{0,64}create\s{1,64}table\s/i.test(text),
    endsTransaction: /^\s{0,64}(?:commit|rollback)[\s;]{0,64}$/i.test(text),
    plainCommand: isAligned && variables.length === 0 && rare === "" ? findPlainCommand(text) : null,
    takesLock: rare !== "" && /get_lock/i.test(rare),
    usesInsertId: rare !== "" && /insert_id|identity/i.test(rare),
    variables,
  };
}

/** Spec: KEEP-8 */
function findPlainCommand(text: string): string | null {
  const command = text.includes(";") ? undefined : KEEPS_STATE.exec(text)?.[1];
  if (command !== undefined) return command.toLowerCase();
  const code = stripCommentsAndStrings(text, "'\"");
  // The server may skip a versioned comment, so the statement could begin after it.
  return /; ?\S/.test(code) || /\/\*M?!/.test(text) ? null : (KEEPS_STATE.exec(code)?.[1]?.toLowerCase() ?? null);
}

function findKeywords(text: string): Set<string> {
  const found = new Set<string>();
  const hasLineComment = text.includes("--") || text.includes("#");
  KEYWORDS.lastIndex = 0;
  for (let match = KEYWORDS.exec(text); match; match = KEYWORDS.exec(text)) {
    const word = match[0].toLowerCase();
    const before = text.slice(Math.max(0, match.index - LOOK_BEHIND), match.index);
    const trimmed = before.trimEnd();
    const isAfterComment = hasLineComment && before.includes("\n", trimmed.length);
    // The mark before the statement may have been cut off.
    const isCutOff = before.length === LOOK_BEHIND && trimmed.length < "/*M!100000".length;
    if (ANYWHERE.has(word) || isAfterComment || isCutOff || BEFORE_STATEMENT.test(trimmed)) found.add(word);
  }
  return found;
}

function findSettings(code: string): string[] {
  const names = [...code.matchAll(FIXED_AT_PREPARATION)].map(([name, charset]) => (charset ? "names" : name));
  return [...new Set(names.map((name) => copyString(name.toLowerCase())))];
}

function findBlocker(text: string): CutReason | null {
  if (/^\s{0,64}create\s{1,64}temporary\s/i.test(text)) return "temporary-objects";
  return /^\s{0,64}handler\s/i.test(text) ? "cursors" : null;
}
