/**
 * Custom settings that a session first names after a move, by setting them. It may have had a value of each that was lost, and that would
 * show again when the SET is undone. So it may read one only while a SET is certainly in force. Spec: KEEP-3
 */
import type { Mention } from "./texts.ts";

const RESETS = /\b(?:reset|discard)\b/i;
const SETS_DEFAULT = /\b(?:default|null)\b/i;
const ROLLS_BACK = /\b(?:rollback|abort)\b/i;
/** Its SET may not run, or not last to the end of the text. */
const IS_UNSURE = /\b(?:do|function|procedure|prepare|commit|end)\b/i;
/** A parameter may make it local. */
const MAY_BE_LOCAL = /set_config(?![^;]{0,4096}\bfalse\b)/i;

export class LateNames {
  readonly #all = new Set<string>();
  /** Those whose SET has committed. */
  readonly #settled = new Set<string>();
  /** Those that were set in the open transaction, and whether that outlasts it. */
  readonly #open = new Map<string, boolean>();
  /** How long a SET of the present request is in force. */
  #holdsFor: "nothing" | "transaction" | "session" = "transaction";

  has(name: string): boolean {
    return this.#all.has(name);
  }

  isInDoubt(name: string): boolean {
    return this.#all.has(name) && !this.#settled.has(name) && !this.#open.has(name);
  }

  /** Before the mentions of a text. */
  beginText(text: string, mentions: Mention[]): void {
    const sets = mentions.some(({ use }) => use === "set" || use === "set-local");
    if (!sets && this.#all.size === 0) return;
    const resets = RESETS.test(text) || (sets && SETS_DEFAULT.test(text));
    const undoes = resets || ROLLS_BACK.test(text);
    if (resets) this.#settled.clear();
    if (undoes) this.rolledBack();
    this.#holdsFor = undoes || IS_UNSURE.test(text) ? "nothing" : MAY_BE_LOCAL.test(text) ? "transaction" : "session";
  }

  /** Before the mentions whose names are parameters. */
  beginBind(): void {
    this.#holdsFor = "transaction";
  }

  set(name: string, isLocal: boolean): void {
    this.#all.add(name);
    if (this.#holdsFor !== "nothing") this.#open.set(name, !isLocal && this.#holdsFor === "session");
  }

  rolledBack(): void {
    this.#open.clear();
  }

  transactionEnded(): void {
    if (this.#open.size === 0) return;
    for (const [name, lasts] of this.#open) if (lasts) this.#settled.add(name);
    this.#open.clear();
  }
}
