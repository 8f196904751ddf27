/** Three servers that replicate, for systems that take over running ones. */
import { type RealMember } from "../../../support/harness/postgres.ts";
import { MEMBERS } from "../../../support/harness/pristine.ts";
import { POSTGRES } from "../../../support/harness/database.ts";
import { createServers } from "../../../support/harness/test-servers.ts";
import { type Plan, type System, untilReady } from "./system.ts";

const STEP_MS = 60_000;

/** Makes the servers without starting them. */
export async function makeServers(plan: Plan, database = POSTGRES): Promise<RealMember[]> {
  const { binDirectory, directory } = plan;
  return (await createServers(database, { count: MEMBERS.length, binDirectory, directory })).members;
}

export function serversOf(members: readonly RealMember[]): System["servers"] {
  return members.map(({ name, port }) => ({ member: name, port }));
}

/** Starts the servers and lets the others follow the first. Interrex' engine does no more than that here. */
export async function startReplicated(members: readonly RealMember[], plan: Plan, database = POSTGRES): Promise<void> {
  const engines = members.map((member) => database.engineOf(member, plan));
  const [first, ...others] = engines;
  const upstream = { host: "127.0.0.1", port: members[0]?.port ?? 0 };
  for (const engine of engines) await engine.start(STEP_MS);
  await first?.promote(2, STEP_MS);
  for (const engine of others) await engine.follow(upstream, STEP_MS);
  await untilReady({ servers: serversOf(members) }, database);
  for (const engine of engines) await engine.close();
}
