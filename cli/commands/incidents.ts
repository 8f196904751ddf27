import { usageFailure } from "../failure.ts";
import { withProgress } from "../progress.ts";
import { renderIncident, renderIncidents } from "../render/incidents.ts";
import { clientOf, serviceOf, writeJson } from "../session.ts";
import { type CommandSpec, ORDINARY, usageOf } from "./command.ts";
import { parseValue } from "./operands.ts";

/** Lists the times without writes, or reports one. */
export const INCIDENTS: CommandSpec = {
  ...ORDINARY,
  name: "incidents",
  operands: "[N]",
  summary: "list the times without writes, or report number N",
  example: "incidents 3",
  run: async ({ operands: [wanted, surplus] }, session) => {
    if (surplus !== undefined)
      throw usageFailure(`'${surplus}' is not understood after 'incidents'`, usageOf(INCIDENTS));
    const id = wanted === undefined ? null : parseValue("count", wanted, "the incident");
    const [client, service] = [clientOf(session), serviceOf(session)];
    if (id === null) {
      const all = await withProgress(session, "asking the coordinator", client.incidents(service));
      return session.json ? writeJson(session, all) : session.screen.write(renderIncidents(all));
    }
    const one = await withProgress(session, "asking the coordinator", client.incident(service, id));
    return session.json ? writeJson(session, one) : session.screen.write(renderIncident(one, service));
  },
};
