/**
 * MariaDB names its relay log after the file with its process id, if no option names it. The agent's starts use another such
 * file than some packages, and the server would not find what it has received.
 */
import { parse } from "node:path";
import type { Deadline } from "../../../deadline.ts";
import type { MariadbOptions } from "../options.ts";
import { readDefaults } from "./defaults.ts";
import { readKept } from "./kept.ts";

/** What a server that the agent has started calls its relay log. */
const USUAL = "mysqld-relay-bin";

/** Whether the option files name the relay log. */
export function namesRelayLog(defaults: ReadonlyMap<string, string>): boolean {
  return defaults.has("relay-log") || defaults.has("log-basename");
}

/** The argument with which the next start goes on with the present relay log; none where that is the usual one. */
export async function relayLogArguments(options: MariadbOptions, deadline: Deadline): Promise<string[]> {
  const { name } = parse(readKept(options.dataDirectory).relayIndex ?? USUAL);
  if (name === USUAL) return [];
  const defaults = await readDefaults(options, deadline);
  return namesRelayLog(defaults) || defaults.has("relay-log-index") ? [] : [`--relay-log=${name}`];
}
