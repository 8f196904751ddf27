/** Reads a streaming HTTP response. This also runs in browsers, because the status page reads its events with it. */

export interface StreamDeadlines {
  /** The timeout until the response starts. */
  answerMs: number;
  /** The timeout between two chunks after that. */
  silentMs: number;
}

/**
 * Yields the text of a response body, chunk by chunk. `open` sends the request, and must throw for an error response.
 * Its signal aborts the request on a timeout.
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
