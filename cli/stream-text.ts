/** Reading a response that continues. It runs in browsers, too: the status page reads its events with it. */

export interface StreamDeadlines {
  /** How long the response may take to begin. */
  answerMs: number;
  /** How long it may say nothing after that. */
  silentMs: number;
}

/**
 * Yields the text of a response's body, piece by piece. `open` sends the request, and must throw for an answer that is no
 * success. Its signal ends the request when a deadline has passed.
 */
export async function* streamText(
  open: (late: AbortSignal) => Promise<Response>,
  { answerMs, silentMs }: StreamDeadlines,
): AsyncGenerator<string, void> {
  const late = new AbortController();
  let timer = setTimeout(() => late.abort(), answerMs);
  const decoder = new TextDecoder();
  try {
    const { body } = await open(late.signal);
    if (!body) return;
    const reader = body.getReader();
    for (;;) {
      clearTimeout(timer);
      timer = setTimeout(() => late.abort(), silentMs);
      const { done, value } = await reader.read();
      if (done) return;
      yield decoder.decode(value as Uint8Array, { stream: true });
    }
  } finally {
    clearTimeout(timer);
    late.abort();
  }
}
