/** Keeps this host's join line until its agent is configured, because the line is shown only once. */
import { existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import { formatJoinLine, type Join } from "#shared/protocol/join.ts";
import { putFile, readIfExistsForSetup } from "../../os/file-changes.ts";
import { agentFile, type Host, tokenFile } from "./host.ts";

/** This file lies beside the lock, so a setup that is refused leaves nothing behind that outlasts a reboot. */
const transientFile = (host: Host): string => `${host.lockFile}.join-line`;
const lastingFile = (host: Host): string => join(host.configuration, "join-line");

export function findKeptLine(host: Host): string | null {
  if (existsSync(agentFile(host))) return null;
  return readIfExistsForSetup(transientFile(host)) ?? readIfExistsForSetup(lastingFile(host));
}

export function keepLine(host: Host, line: Join): void {
  putFile({ path: transientFile(host), content: formatJoinLine(line), mode: 0o600 });
}

/** Deletes the line if the agent is configured. If the setup has only begun, makes the line outlast a reboot. */
export function settleLine(host: Host): void {
  const content = findKeptLine(host);
  if (content === null) for (const path of [transientFile(host), lastingFile(host)]) rmSync(path, { force: true });
  else if (existsSync(tokenFile(host))) putFile({ path: lastingFile(host), content, mode: 0o600 });
}
