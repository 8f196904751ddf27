/** Shares one stream of input lines between two readers: the prompt, and the questions that commands ask. */
import type { Interface } from "node:readline";

export interface PromptReader {
  /** Shows `prompt` and returns the next line; null at the end of the input. Lines that were typed ahead come first. */
  next: (prompt: string) => Promise<string | null>;
  /**
   * Asks a question. Only a line typed afterwards counts as the answer. Returns null if it was interrupted or the input
   * has ended.
   */
  ask: (question: string) => Promise<string | null>;
  /** Ends a pending question without an answer. Returns false if there is none. */
  dismiss: () => boolean;
}

/** Becomes the only reader of the lines of `input`. */
export function createPromptReader(input: Interface): PromptReader {
  const typedAhead: string[] = [];
  let hasEnded = false;
  let isQuestion = false;
  let deliver: ((line: string | null) => void) | null = null;

  const resolvePending = (line: string | null) => {
    const waiting = deliver;
    deliver = null;
    waiting?.(line);
  };
  const wait = (prompt: string) => {
    input.setPrompt(prompt);
    input.prompt();
    return new Promise<string | null>((resolve) => (deliver = resolve));
  };
  input.on("line", (line) => (deliver ? resolvePending(line) : typedAhead.push(line)));
  input.on("close", () => {
    hasEnded = true;
    resolvePending(null);
  });
  // Keeps answers to questions out of the history, because they are not commands. Changing this array changes
  // readline's own history.
  input.on("history", (history) => {
    if (isQuestion) history.shift();
  });

  return {
    next: async (prompt) => {
      const line = typedAhead.shift();
      if (line !== undefined) process.stdout.write(`${prompt}${line}\n`);
      return line ?? (hasEnded ? null : wait(prompt));
    },
    ask: async (question) => {
      if (hasEnded) return null;
      // Discards lines that were typed before the question was visible. They must neither answer it nor run as commands
      // afterwards.
      typedAhead.length = 0;
      isQuestion = true;
      const answer = await wait(question);
      isQuestion = false;
      return answer;
    },
    dismiss: () => {
      if (!isQuestion) return false;
      resolvePending(null);
      return true;
    },
  };
}
