/** What setup refuses to do before a person has decided. */
import { existsSync } from "node:fs";
import { covers } from "#shared/core/member/lease.ts";
import type { MemberDurable } from "#shared/core/member/state.ts";
import { readBootId, readClocks } from "../clocks.ts";
import { StateFile } from "../state-file.ts";
import { agentPid } from "./agent-process.ts";
import { SetupError } from "./changes.ts";
import type { ConfigValues } from "./config-text.ts";
import { agentFile, identityOf, type Host } from "./host.ts";
import type { FoundServer } from "./server.ts";

/** A host has one agent, which controls one server. */
export function mustBeSame(host: Host, configured: ConfigValues | null, found: FoundServer | null): void {
  const before = configured?.tables["server"]?.["data_directory"];
  if (before === undefined) return;
  if (found && identityOf(host, String(before)) === identityOf(host, found.server.dataDirectory)) return;
  throw new SetupError([
    `this host's agent has the server of ${before}, not ${found ? `that of ${found.server.dataDirectory}` : "none"}: \`rex agent remove\` first (${agentFile(host)})`,
  ]);
}

export function readState({ top }: ConfigValues): MemberDurable | null {
  const directory = String(top["state_directory"]);
  const state = existsSync(directory) ? new StateFile(directory).read() : null;
  if (state === null || (state.dataservice === top["dataservice"] && state.host === top["host"])) return state;
  throw new SetupError([
    `${directory} is the memory of '${state.host}' in '${state.dataservice}', not of '${top["host"]}' in '${top["dataservice"]}': correct the names, or move that directory away`,
  ]);
}

/** An agent that comes back to a server which writes without a lease fences it. That must not be a surprise. */
export function mustNotFence({
  values,
  state,
  found,
}: {
  values: ConfigValues;
  state: MemberDurable | null;
  found: FoundServer | null;
}): void {
  if (!state?.founded || found?.facts.role !== "primary") return;
  if (agentPid(String(values.top["state_directory"])) !== null) return;
  const isOpen = state.attempted > state.released;
  if (isOpen && covers(state, state.attempted, { bootId: readBootId(), clocks: readClocks() })) return;
  throw new SetupError([
    `${found.server.name} accepts writes, and this host's agent has no valid lease any more. If it starts now, it stops the server at once, with all sessions`,
    "stop the server yourself when its clients can do without, then type this again: the agent starts it read-only, and the dataservice decides who writes",
  ]);
}
