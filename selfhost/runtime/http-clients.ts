/** Records which clients still use plain http, so that `rex coordinator setup --http off` cuts nobody off. */
import { join } from "node:path";
import { writeAtomically } from "#shared/io/write-file.ts";
import { HTTP_CLIENTS_FILE } from "#shared/net/server-tls.ts";

const WRITE_EVERY_MS = 2_000;
const MAX_CLIENTS = 200;

/** Returns the callback that records a client's address. */
export function createHttpClientRecorder(folder: string): (address: string) => void {
  const path = join(folder, HTTP_CLIENTS_FILE);
  const seen = new Map<string, number>();
  let timer: NodeJS.Timeout | null = null;
  const write = (): void => {
    timer = null;
    try {
      // There is no fsync, because every request passes through this thread, and the file is worthless after a crash
      // anyway.
      writeAtomically(path, { temporary: `${path}.new`, content: JSON.stringify(Object.fromEntries(seen)) });
    } catch {
      // The error is ignored. If the disk is full, more important writes will report that.
    }
  };
  return (address) => {
    const isNew = !seen.delete(address);
    seen.set(address, Date.now());
    const [oldest = ""] = seen.keys();
    if (seen.size > MAX_CLIENTS) seen.delete(oldest);
    if (isNew && seen.size === 1) write();
    else timer ??= setTimeout(write, WRITE_EVERY_MS).unref();
  };
}
