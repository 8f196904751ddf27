/** Reads a streaming HTTP response. This also runs in browsers, because the status page reads its events with it. */

export interface StreamDeadlines {
  /** The timeout until the response starts. */
  responseTimeoutMs: number;
  /** The timeout between two chunks after that. */
  silentMs: number;
}

/**
 * Yields the text of a response body, chunk by chunk. `open` sends the request, and must throw for an error response.
 * Its signal aborts the request on a timeout.
 */
export async function* streamText(
  open: (timeout: AbortSignal) => Promise<Response>,
  { responseTimeoutMs, silentMs }: StreamDeadlines,
): AsyncGenerator<string, void> {
  const timeout = new AbortController();
  let timer = setTimeout(() => timeout.abort(), responseTimeoutMs);
  const decoder = new TextDecoder();
  try {
    const { body } = await open(timeout.signal);
    if (!body) return;
    const reader = body.getReader();
    for (;;) {
      clearTimeout(timer);
      timer = setTimeout(() => timeout.abort(), silentMs);
      const { done, value } = await reader.read();
      if (done) return;
      yield decoder.decode(value as Uint8Array, { stream: true });
    }
  } finally {
    clearTimeout(timer);
    timeout.abort();
  }
}
