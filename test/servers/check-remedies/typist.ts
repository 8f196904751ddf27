/** Types a remedy as it is printed: step by step from its beginning, by the phrases that remedies are made of. */

/** A phrase at the beginning of what is left, and what a person does with its groups. */
export type Phrase = [RegExp, (...groups: string[]) => unknown];

/** What follows the last phrase explains it. Throws if the remedy does not begin with one. */
export async function type(remedy: string, phrases: readonly Phrase[]): Promise<void> {
  let rest = remedy;
  for (;;) {
    const text = rest;
    const phrase = phrases.find(([pattern]) => pattern.exec(text)?.index === 0);
    if (!phrase) break;
    const [whole = "", ...groups] = phrase[0].exec(text) ?? [];
    await phrase[1](...groups);
    rest = text.slice(whole.length).replace(/^[;,]?\s*(?:then |and )?/, "");
  }
  if (rest === remedy) throw new Error(`nothing to type in: ${remedy}`);
}
