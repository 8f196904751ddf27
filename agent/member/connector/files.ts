/** Reads the files named in `[connector]` on the connector's behalf, because its own account may not have access. */
import { readFileSync } from "node:fs";
import type { ConnectorFiles } from "../../connector/process/messages.ts";
import { readFileStamp } from "../../os/files.ts";
import { passwordFileFault } from "./password-file.ts";

interface FileKeys {
  keep_sessions: boolean;
  password_file?: string | undefined;
  server_ca_file?: string | undefined;
}

/**
 * Returns a function that gives the files' current content. That function returns the same object as long as nothing
 * has changed.
 */
export function connectorFiles(
  keys: FileKeys,
  log: { warn: (fields: object, message: string) => void },
  readKeys: () => Pick<ConnectorFiles, "identity" | "serverKeys">,
): () => ConnectorFiles {
  const read = (key: "password_file" | "server_ca_file", effect: string): string | undefined => {
    const path = keys[key];
    if (path === undefined) return undefined;
    let fault = key === "password_file" ? passwordFileFault(path) : null;
    try {
      if (fault === null) return readFileSync(path, "utf8");
    } catch (error) {
      fault = (error as Error).message;
    }
    log.warn({ path, fault }, `${key} ${effect}`);
    return undefined;
  };
  let files: ConnectorFiles = {};
  let lastStamp = "";
  return () => {
    const stamp = [keys.password_file, keys.server_ca_file].map((path) => path && readFileStamp(path)).join();
    const { identity, serverKeys } = readKeys();
    if (stamp === lastStamp && identity === files.identity && serverKeys === files.serverKeys) return files;
    lastStamp = stamp;
    files = {
      passwords: keys.keep_sessions
        ? read("password_file", "is ignored: sessions that need it are not kept")
        : undefined,
      serverCa: read("server_ca_file", "cannot be read: TLS with the servers fails"),
      identity,
      serverKeys,
    };
    return files;
  };
}
