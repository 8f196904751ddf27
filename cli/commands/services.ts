/** The commands that list, select and delete a coordinator's dataservices, and show their replication topology. */
import { Failure, usageFailure } from "../failure.ts";
import { confirmExpert } from "../submit.ts";
import { withProgress } from "../progress.ts";
import { renderService, renderTopology, buildTopology } from "../render/replication.ts";
import { getClient, writeJson, type Session } from "../session.ts";
import { parseTokenService } from "../settings.ts";
import { fetchStatus } from "../status.ts";
import { COMMAND_DEFAULTS, formatUsage, type CommandSpec } from "./command.ts";
import { expectNoOperands, parseName } from "./operands.ts";

export const SERVICES: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "services",
  aliases: ["service"],
  summary: "list the dataservices that your token may see, each with its primary and policy",
  example: "services",
  run: (call, session) => {
    expectNoOperands(call, SERVICES);
    return showServices(session);
  },
};

export async function showServices(session: Session): Promise<void> {
  const fetchAll = async () =>
    Promise.all((await listServiceNames(session)).map((name) => getClient(session).status(name)));
  const statuses = await withProgress(session, "asking the coordinator", fetchAll());
  const services = statuses.map(({ dataservice, primary, policy, datasources }) => ({
    dataservice,
    primary,
    policy,
    members: datasources.length,
    online: datasources.filter(({ state }) => state === "online").length,
  }));
  if (session.json) return writeJson(session, { services });
  session.screen.write(services.map((each) => `${renderService(each)}\n`).join(""));
}

/**
 * Lists the dataservices that the token may see. Only the administrator's and the monitor's token may request the list;
 * any other belongs to one dataservice.
 */
async function listServiceNames(session: Session): Promise<string[]> {
  const { token } = session.settings();
  const own = parseTokenService(token ?? undefined);
  return own === undefined ? getClient(session).dataservices() : [own];
}

export const DELETE: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "delete",
  operands: "DATASERVICE",
  summary: "delete a dataservice with its events and tokens; needs the administrator's token",
  details: ["First remove Interrex from its hosts, or the primary loses its lease and is stopped. No data is deleted."],
  example: "delete alpha --force",
  options: [{ flags: "--force", summary: "also while a primary is on record, as it is after a removal" }],
  isExpert: true,
  run: async ({ operands: [typed, extra], options }, session) => {
    if (typed === undefined || extra !== undefined) throw usageFailure("name one dataservice", formatUsage(DELETE));
    const [client, name] = [getClient(session), parseName(typed, "the dataservice")];
    await confirmExpert(session, `delete ${name}`);
    await withProgress(session, `deleting ${name}`, client.deleteDataservice(name, options["force"] === true)).catch(
      adviseRemoval,
    );
    return session.json ? writeJson(session, { deleted: name }) : session.screen.write(`Dataservice ${name} deleted\n`);
  },
};

function adviseRemoval(error: unknown): never {
  if (!(error instanceof Failure) || error.parts.code !== "primary-is-live") throw error;
  throw new Failure({ ...error.parts, remedy: "run `rex agent remove` on each host, then add --force" });
}

export const USE: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "use",
  aliases: ["cd"],
  operands: "{DATASERVICE | .. | /}",
  summary: "choose the dataservice for the commands that follow",
  details: ["After `cd ..` or `cd /` none is chosen, and `ls` lists them. On the command line, give --service."],
  example: "use alpha",
  availability: "session",
  run: async ({ operands }, session) => {
    const [path, extra] = operands;
    if (path === undefined || extra !== undefined) throw usageFailure("name one dataservice", formatUsage(USE));
    const typed = path.replace(/^(?:\.\.\/|\.\.$|\/)/, "").replace(/\/$/, "");
    const service = typed === "" ? null : parseName(typed, "the dataservice");
    // The status is fetched first, so that the selection stays unchanged if the dataservice does not exist or the token
    // may not see it.
    const status =
      service && (await withProgress(session, "asking the coordinator", getClient(session).status(service)));
    session.state.service = service;
    session.state.members = status ? status.datasources.map(({ member }) => member) : [];
    if (session.json) writeJson(session, { dataservice: service });
  },
};

export const SHOW: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "show",
  operands: "topology",
  summary: "show which member replicates from which",
  example: "show topology",
  complete: (before) => (before.length === 0 ? ["topology"] : []),
  run: async ({ operands }, session) => {
    if (operands.join(" ") !== "topology")
      throw usageFailure(`'${["show", ...operands].join(" ")}' is not understood`, formatUsage(SHOW));
    const topology = buildTopology(await withProgress(session, "asking the coordinator", fetchStatus(session)));
    if (session.json) writeJson(session, topology);
    else session.screen.write(renderTopology(topology));
  },
};
