/** Reads the body of an HTTP response with a size limit, so that no peer or coordinator can exhaust the agent's memory. */
import type { IncomingMessage } from "node:http";

/** Resolves with null, and closes the connection, as soon as the body exceeds `maxBytes`. Rejects if the response breaks off. */
export function readBody(response: IncomingMessage, maxBytes: number): Promise<string | null> {
  return new Promise((resolve, reject) => {
    const chunks: Buffer[] = [];
    let size = 0;
    response.on("data", (chunk: Buffer) => {
      size += chunk.length;
      if (size <= maxBytes) return void chunks.push(chunk);
      resolve(null);
      response.destroy();
    });
    response.on("end", () => resolve(Buffer.concat(chunks).toString()));
    response.on("error", reject);
  });
}
