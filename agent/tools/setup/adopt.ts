/**
 * For a host whose server is about to become a copy of the primary: fetches the primary's configuration, and plans to
 * apply it on this host. Spec: PEER-6
 */
import { hostAndPort } from "#shared/domain/names.ts";
import type { HostView } from "#shared/protocol/hosts.ts";
import type { Configuration } from "../../engine/configuration.ts";
import { Deadline } from "../../os/deadline.ts";
import { retry } from "../../os/wait.ts";
import { fetchConfiguration } from "../../member/peer/configuration.ts";
import type { Adoption } from "./adoption.ts";
import type { Host } from "./host.ts";
import type { Arrangement, FoundServer, SetupOptions } from "./server.ts";
import { getSoftware } from "./software.ts";
import { SetupError } from "../../os/file-changes.ts";
import { formatTasks } from "./tasks.ts";

/**
 * How long to retry the fetch. The primary's agent may have only just started polling, and may not yet have the key
 * with which agents authenticate each other.
 */
const FETCH_TIMEOUT_MS = 5_000;
const RETRY_INTERVAL_MS = 500;

interface AdoptionRequest {
  found: FoundServer;
  view: HostView;
  /** Returns the view anew, with the present peer key. */
  readView: () => Promise<HostView>;
  options: SetupOptions;
  login: Arrangement["login"];
}

export interface AdoptionPlan extends Omit<Adoption, "blockers"> {
  /** Whether the primary's login rules (`pg_hba.conf`) replace this host's. */
  hasRules: boolean;
}

const NOTHING = { details: [], write: () => {}, hasRules: false };

/**
 * Plans to apply the primary's configuration on this host. Changes nothing. Throws a SetupError that lists every
 * requirement that this host does not meet.
 */
export async function planAdoption(host: Host, request: AdoptionRequest): Promise<AdoptionPlan> {
  const { found, view, options, login } = request;
  const own = new Set(options.ownSettings);
  const keepsAll = own.has("all");
  const primary = await fetchPrimaryConfiguration(request, keepsAll);
  if (typeof primary === "string") {
    const why = `This host keeps its own configuration, unchecked, because ${primary}. Make it like the primary's: \`rex config diff\` compares them`;
    return { ...NOTHING, tasks: [{ why, lines: [], isAdvice: keepsAll }] };
  }
  const software = getSoftware(found.server);
  const keeps = (name: string): boolean => keepsAll || own.has(name);
  const { blockers, ...adoption } = await software.adopt(host, found, { primary, keeps, keepsAll });
  if (blockers.length > 0)
    throw new SetupError([
      `This host cannot run a clone of ${view.primary} yet. Nothing was copied.`,
      ...formatTasks(blockers),
    ]);
  if (keepsAll) return { ...NOTHING, tasks: adoption.tasks };
  const hasRules = primary.files.length > 0;
  const write = async (): Promise<void> => {
    await adoption.write();
    if (!hasRules) return;
    const admitted = login === null ? [] : software.admit(host, found, options.allow);
    const closed = options.hasFirewall === true ? await software.restrictSocket(host, found, true) : [];
    for (const change of [...admitted, ...closed]) await change.apply();
  };
  const [first, ...rest] = adoption.details;
  const details = [`with the configuration of ${view.primary}, ${first}`, ...rest.map((line) => `  ${line}`)];
  return { ...adoption, details, hasRules, write };
}

/** Returns the primary's configuration, or a string that says why this host must do without it. */
async function fetchPrimaryConfiguration(
  { found, view, readView, options, login }: AdoptionRequest,
  isOptional: boolean,
): Promise<Configuration | string> {
  const { member: to = "", agent: endpoint, server } = view.members.find(({ member }) => member === view.primary) ?? {};
  if (!endpoint || !server) return "the primary's agent has not reported its address";
  const user = login?.name ?? options.replicationUser ?? "";
  const password = getSoftware(found.server).passwordFor(found, { user, given: login?.password ?? null, server });
  if (password === "") return `it has no password for ${user}, which is needed to read the primary's configuration`;
  try {
    const fetch = async () =>
      fetchConfiguration({ from: view.host, to, endpoint, key: (await readView()).peerKey }, { user, password });
    const pollOptions = { everyMs: RETRY_INTERVAL_MS, deadline: new Deadline(FETCH_TIMEOUT_MS) };
    return await retry(pollOptions, fetch, () => true);
  } catch (error) {
    const why = `the agent of ${to} at ${hostAndPort(endpoint.host, endpoint.port)} did not send its server's configuration (${(error as Error).message})`;
    if (isOptional) return why;
    throw new SetupError([
      `${why}. Nothing was copied.`,
      `That agent and its server must run, this host must reach that port, and both must have the same password for ${user}.`,
      "To do without the primary's configuration, add --own-settings all.",
    ]);
  }
}
