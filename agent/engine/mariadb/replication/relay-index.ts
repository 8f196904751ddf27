/** Where a replica's relay log is. The server says that only if its options name the relay log. */
import { parse, resolve } from "node:path";
import { type Row, textOf } from "../connection/connection.ts";
import { ask, type Control } from "../control.ts";
import { channelOf } from "./replica-status.ts";

/** What the files of the relay log are called, without their numbers; empty if there is none. */
export function relayLogOf(replica: Row | undefined): string {
  return parse(textOf(replica?.["Relay_Log_File"])).name;
}

/**
 * The file that lists those of the relay log; null if there is none. `named` is the server's `relay_log_index`, which can
 * be empty.
 */
export function relayIndexOf(named: unknown, replica: Row | undefined, dataDirectory: string): string | null {
  const name = relayLogOf(replica);
  const channel = channelOf(replica);
  // MySQL puts a channel's name before the extension.
  const own = channel === "" ? textOf(named) : textOf(named).replace(/(\.[^./]*)?$/, `-${channel}$1`);
  const index = own || (name === "" ? "" : `${name}.index`);
  return index === "" ? null : resolve(dataDirectory, index);
}

/** `replica`: the state of its replication. */
export async function findRelayIndex(control: Control, replica: Row | undefined): Promise<string | null> {
  const [row] = await ask(control, "SELECT @@global.relay_log_index AS named");
  return relayIndexOf(row?.["named"], replica, control.options.dataDirectory);
}
