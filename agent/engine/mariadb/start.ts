/** The arguments with which the agent starts `mariadbd`. */
import { parse } from "node:path";
import type { Deadline } from "../../os/deadline.ts";
import type { BinlogOptions } from "../binlog/options.ts";
import { readDefaults } from "../binlog/server/defaults.ts";
import { readMetadata } from "../binlog/server/metadata.ts";
import { argumentsOf, type Program } from "../binlog/server/start.ts";
import { givenAtStart } from "../binlog/settings.ts";

/**
 * What every start needs, by the agent or by hand. The last word wins, so an option file of these lines must be read
 * after all others.
 * Spec: OPEN-4
 */
export const REQUIRED_SETTINGS: Readonly<Record<string, string>> = {
  "read-only": "1",
  "skip-slave-start": "1",
  ...givenAtStart("mariadb"),
  // A promotion starts it again: see `events.ts`.
  "event-scheduler": "OFF",
  // As a replica the server would cut off transactions at the end of its binary log that the storage engine had only
  // prepared. Clients may have seen them acknowledged.
  "loose-init-rpl-role": "MASTER",
  "loose-rpl-semi-sync-slave-enabled": "0",
};

/** What a replica applies would wait for replicas of its own. A promotion switches it on: see `sync.ts`. */
const WAIT_FOR_NOBODY = "--loose-rpl-semi-sync-master-enabled=0";

export const MARIADBD: Program = {
  name: "mariadbd",
  args: [...argumentsOf(REQUIRED_SETTINGS), WAIT_FOR_NOBODY],
  moreArgs: relayLogArguments,
};

// MariaDB names its relay log after the file with its process id, if no option names it. The agent's starts use another such
// file than some packages, and the server would not find what it has received.

/** What a server that the agent has started calls its relay log. */
const USUAL = "mysqld-relay-bin";

/** Whether the option files name the relay log. */
export function namesRelayLog(defaults: ReadonlyMap<string, string>): boolean {
  return defaults.has("relay-log") || defaults.has("log-basename");
}

/** The argument with which the next start continues with the present relay log; none where that is the usual one. */
export async function relayLogArguments(options: BinlogOptions, deadline: Deadline): Promise<string[]> {
  const { name } = parse(readMetadata(options.dataDirectory).relayIndex ?? USUAL);
  if (name === USUAL) return [];
  const defaults = await readDefaults(options, deadline);
  return namesRelayLog(defaults) || defaults.has("relay-log-index") ? [] : [`--relay-log=${name}`];
}
