/** Remedies as an operator reads them, for tests that have engines and no coordinator. */
import { serverProblems } from "#shared/core/cluster/problems/server.ts";
import type { Observation } from "../../../agent/engine/engine.ts";
import type { Database } from "../../support/harness/database.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import type { ServerSoftware } from "../../support/harness/server.ts";
import { runningCluster } from "../../unit/core/builders.ts";

/** The remedy that `ls` prints for a trouble that an engine has observed. Throws if there is no such trouble. */
export function printedRemedy({ engine, health }: Observation, code: string): string {
  const state = structuredClone(runningCluster().state);
  Object.assign(state.live.hosts["db1"]?.poll.server ?? {}, { engine, health });
  const problem = serverProblems(state, "db1").find((each) => each.code === code);
  if (!problem) throw new Error(`no ${code} in ${JSON.stringify(health.troubles)}`);
  return problem.remedy;
}

/** The words after `rex` that the check of a host without data prints. */
export async function wordsForEmpty(
  member: RealMember,
  software: ServerSoftware & { database: Database },
): Promise<string[]> {
  const engine = software.database.engineOf(member, software);
  const lines = await engine.check();
  await engine.close();
  const { remedy = "" } = lines.find(({ name }) => name === "data directory") ?? {};
  const [, words] = /^when the agent runs: rex (.*)/.exec(remedy) ?? [];
  if (words === undefined) throw new Error(`no command in ${JSON.stringify(lines)}`);
  return words.split(" ");
}
