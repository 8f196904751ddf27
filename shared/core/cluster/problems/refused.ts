/** Agents whose polls are refused. Only a person can tell which of two agents is the member. */
import { type EngineName } from "../../../domain/position.ts";
import { installing } from "../identity/other-engine.ts";
import { refusedNow } from "../identity/refused-polls.ts";
import type { ClusterState, Refusal } from "../state.ts";
import { endFork } from "./obstacles.ts";
import type { ProblemView } from "./view.ts";
import { ENGINES } from "../../../domain/engines.ts";

type Words = Pick<ProblemView, "detail" | "remedy">;

export function refusedProblems(state: ClusterState): ProblemView[] {
  return refusedNow(state).map(({ host, code, needed }): ProblemView => {
    const { detail, remedy } = needed ? ofOtherEngine(host, needed) : (WORDS[code] ?? otherwise(code))(host);
    return { member: Object.hasOwn(state.durable.members, host) ? host : null, code, detail, remedy };
  });
}

function ofOtherEngine(host: string, needed: EngineName): Words {
  const title = ENGINES[needed].title;
  return {
    detail: `The agent of ${host} is not configured for ${title}, which this dataservice has, so it is refused.`,
    remedy: `Type \`rex agent remove --apply\` there, then ${installing(needed)}. If it is still refused then: \`datasource ${host} recover\`.`,
  };
}

function otherwise(code: Refusal["code"]): (host: string) => Words {
  return (host) => ({ detail: `The agent of ${host} is refused (${code}).`, remedy: "Its log says why." });
}

const WORDS: Partial<Record<Refusal["code"], (host: string) => Words>> = {
  "coordinator-superseded": (host) => ({
    detail: `The agent of ${host} obeys a newer coordinator that has another secret, so it is refused here.`,
    remedy: "If that coordinator is gone, check the clock of this one, and type `takeover`.",
  }),
  "second-agent": (host) => ({
    detail: `Two agents report as ${host}. The coordinator listens to one of them and refuses the other.`,
    remedy: `If ${host} was only just restarted, wait some seconds. Otherwise a copy of the machine is running: shut it down.`,
  }),
  "forked-identity": (host) => ({
    detail: `Two agents report as ${host}, probably because its machine was copied. The coordinator ignores both.`,
    remedy: endFork(host),
  }),
  "wrong-incarnation": (host) => ({
    detail: `The state directory of the agent on ${host} was lost or replaced, so the coordinator refuses this agent.`,
    remedy: `If that is so, type \`datasource ${host} recover --force\`. If a copy of the machine is running, shut it down.`,
  }),
  "wrong-system": (host) => ({
    detail: `PostgreSQL on ${host} is not a copy of this dataservice's servers, so its agent is refused.`,
    remedy: `Correct data_directory in /etc/interrex/agent.toml there. Only if \`pg_upgrade\` has made that server, type \`datasource ${host} upgraded\`.`,
  }),
};
