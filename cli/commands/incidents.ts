import { usageFailure } from "../failure.ts";
import { withProgress } from "../progress.ts";
import { renderIncident, renderIncidents } from "../render/incidents.ts";
import { getClient, requireService, writeJson } from "../session.ts";
import { type CommandSpec, COMMAND_DEFAULTS, formatUsage } from "./command.ts";

/** Lists the incidents (periods without writes), or shows the report of one. */
export const INCIDENTS: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "incidents",
  operands: "[N|last]",
  summary: "list the times without writes, or report number N",
  example: "incidents 3",
  run: async ({ operands: [wanted, extra] }, session) => {
    if (extra !== undefined)
      throw usageFailure(`'${extra}' is not understood after 'incidents'`, formatUsage(INCIDENTS));
    if (wanted !== undefined && !/^(?:[1-9]\d{0,8}|last)$/i.test(wanted))
      throw usageFailure(`there is no incident '${wanted}'`, "give a number that `incidents` lists, or `last`");
    const [client, service] = [getClient(session), requireService(session)];
    const list = () => withProgress(session, "asking the coordinator", client.incidents(service));
    if (wanted === undefined) {
      const all = await list();
      return session.json ? writeJson(session, all) : session.screen.write(renderIncidents(all));
    }
    const id = Number(wanted) || ((await list()).incidents[0]?.id ?? 1);
    const incident = await withProgress(session, "asking the coordinator", client.incident(service, id));
    return session.json ? writeJson(session, incident) : session.screen.write(renderIncident(incident, service));
  },
};
