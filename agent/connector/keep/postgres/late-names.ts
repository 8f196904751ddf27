/**
 * Tracks the custom settings that a session names for the first time after a move, by setting them. The move may have
 * lost an earlier value, which should reappear when the SET is undone. So the session may read such a setting only
 * while a SET is certainly in effect. Spec: KEEP-3
 */
import type { SettingMention } from "./sql-text.ts";

const RESETS = /\b(?:reset|discard)\b/i;
const SETS_DEFAULT = /\b(?:default|null)\b/i;
const ROLLS_BACK = /\b(?:rollback|abort)\b/i;
/** In such a text, a SET may not run, or may not last to the end of the text. */
const IS_UNSURE = /\b(?:do|function|procedure|prepare|commit|end)\b/i;
/** Unless `set_config` is passed a literal `false`, a parameter may make the change transaction-local. */
const MAY_BE_LOCAL = /set_config(?![^;]{0,4096}\bfalse\b)/i;

export class LateNames {
  readonly #all = new Set<string>();
  /** The settings whose SET has committed. */
  readonly #committed = new Set<string>();
  /** The settings that were set in the open transaction, and whether each change outlasts it. */
  readonly #uncommitted = new Map<string, boolean>();
  /** How long a SET in the current request stays in effect. */
  #setScope: "nothing" | "transaction" | "session" = "transaction";

  has(name: string): boolean {
    return this.#all.has(name);
  }

  isInDoubt(name: string): boolean {
    return this.#all.has(name) && !this.#committed.has(name) && !this.#uncommitted.has(name);
  }

  /** Call this before the settings that an SQL text mentions are recorded. */
  beginText(text: string, mentions: SettingMention[]): void {
    const sets = mentions.some(({ use }) => use === "set" || use === "set-local");
    if (!sets && this.#all.size === 0) return;
    const resets = RESETS.test(text) || (sets && SETS_DEFAULT.test(text));
    const undoes = resets || ROLLS_BACK.test(text);
    if (resets) this.#committed.clear();
    if (undoes) this.rolledBack();
    this.#setScope = undoes || IS_UNSURE.test(text) ? "nothing" : MAY_BE_LOCAL.test(text) ? "transaction" : "session";
  }

  /** Call this before the settings whose names are parameters of a Bind are recorded. */
  beginBind(): void {
    this.#setScope = "transaction";
  }

  set(name: string, isLocal: boolean): void {
    this.#all.add(name);
    if (this.#setScope !== "nothing") this.#uncommitted.set(name, !isLocal && this.#setScope === "session");
  }

  rolledBack(): void {
    this.#uncommitted.clear();
  }

  transactionEnded(): void {
    if (this.#uncommitted.size === 0) return;
    for (const [name, lasts] of this.#uncommitted) if (lasts) this.#committed.add(name);
    this.#uncommitted.clear();
  }
}
