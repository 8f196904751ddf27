import { usageFailure } from "../failure.ts";
import { withProgress } from "../progress.ts";
import { renderIncident, renderIncidents } from "../render/incidents.ts";
import { clientOf, serviceOf, writeJson } from "../session.ts";
import { type CommandSpec, ORDINARY, usageOf } from "./command.ts";

/** Lists the incidents (periods without writes), or shows the report of one. */
export const INCIDENTS: CommandSpec = {
  ...ORDINARY,
  name: "incidents",
  operands: "[N|last]",
  summary: "list the times without writes, or report number N",
  example: "incidents 3",
  run: async ({ operands: [wanted, surplus] }, session) => {
    if (surplus !== undefined)
      throw usageFailure(`'${surplus}' is not understood after 'incidents'`, usageOf(INCIDENTS));
    if (wanted !== undefined && !/^(?:[1-9]\d{0,8}|last)$/i.test(wanted))
      throw usageFailure(`there is no incident '${wanted}'`, "give a number that `incidents` lists, or `last`");
    const [client, service] = [clientOf(session), serviceOf(session)];
    const list = () => withProgress(session, "asking the coordinator", client.incidents(service));
    if (wanted === undefined) {
      const all = await list();
      return session.json ? writeJson(session, all) : session.screen.write(renderIncidents(all));
    }
    const id = Number(wanted) || ((await list()).incidents[0]?.id ?? 1);
    const one = await withProgress(session, "asking the coordinator", client.incident(service, id));
    return session.json ? writeJson(session, one) : session.screen.write(renderIncident(one, service));
  },
};
