/** `rex agent setup`: sets up the agent for this host's existing server, without interrupting any session. */
import { isIncarnationOfCopy } from "#shared/domain/successor.ts";
import { establishedLinks, findAddresses, ownAddresses, takenPorts, type FoundAddress } from "./address.ts";
import { tasksOf, tryOut } from "./trial.ts";
import { trustTasks, mustBeSame, mustNotFence, readState } from "./guards.ts";
import { ownStarter } from "./before.ts";
import { chooseServer, findServers, softwareOf } from "./software.ts";
import { configFiles, engineIn, keepBefore, readConfigured, readToken } from "./config-files.ts";
import type { ConfigValues } from "./config-text.ts";
import { clientTlsAdvice, clientTlsNotes } from "./connector-tls.ts";
import type { Host } from "./host.ts";
import { inherit, inheritTimer } from "./inherit.ts";
import { addressTasks, mustBeReachable, untilAddressKnown } from "./new-address.ts";
import type { FoundServer, SetupOptions } from "./server.ts";
import { services } from "./services.ts";
import { startOf, takeOverAfterBootstrap } from "./takeover.ts";
import { unitOf } from "../../os/processes.ts";
import { chooseValues } from "./values.ts";
import { isManagersUnit } from "../../os/managers.ts";
import { isWatching, planWatch } from "./watch.ts";
import { isOwnUnit } from "./unit-files.ts";
import { SetupError, type Change } from "../../os/file-changes.ts";
import type { Plan } from "./changes.ts";

/**
 * Inspects the host and plans the setup. Changes nothing. Throws a SetupError if the operator must decide something
 * first. Spec: FOUND-9
 */
export async function planSetup(host: Host, words: SetupOptions): Promise<Plan> {
  const configured = readConfigured(host);
  const found = await findServer(host, words, configured);
  mustBeSame(host, configured, found);
  const watches = words.isTakenOver !== true && (isWatching(configured) || words.serverKeys?.["watch_only"] === true);
  if (found !== null && watches) {
    const values = valuesFor(host, words, { found, configured });
    return planWatch(host, words, {
      found,
      values,
      configured,
      sentences: sentences(found, values, addressesOf(found)),
    });
  }
  if (words.watchUser !== undefined)
    throw new SetupError(["--watch-user is for a member that only watches: leave it out"]);
  const rules = found === null ? [] : await rulesFor(host, found, words);
  if (rules.length > 0) {
    // The agent must be restarted afterwards, because it decides only at startup whether it can use the firewall.
    const next = {
      what: "bring the agent up to date",
      plan: () => planSetup(host, { ...words, isAgentOutdated: words.hasFirewall === true }),
    };
    return { found: [], changes: rules, tasks: [], next };
  }
  const addresses = addressesOf(found);
  const values = valuesFor(host, words, { found, configured });
  mustBeReachable(configured, values, found);
  const token = readToken(host, words);
  const state = readState(values);
  mustNotFence({ values, state, found });

  const isFounded = state?.founded === true;
  const files = [...(await keepBefore(host, found)), ...configFiles(host, { values, configured, token })];
  const service = await services(host, {
    values,
    found,
    isChanged: files.length > 0 || words.isAgentOutdated === true,
  });
  const start = await startOf(host, { found, values, isFounded });
  const timer = await inheritTimer(host, words.legacy, values);
  const checks = await tryOut(host, values, token);
  const software = found && softwareOf(found.server);
  // Warnings do not stop the setup of a copy: it has the primary's settings, with which the dataservice already runs.
  const isCopy = state !== null && isIncarnationOfCopy(state.incarnation);
  const binding = checks.filter(({ level }) => !isCopy || level !== "warning");
  if (found && !isFounded) software?.mustBeFit(host, found, binding);
  const needs = (found && software?.tasks(found, values.tables["server"] ?? {}, checks)) ?? [];
  const preparations = (found && software?.prepare(found, checks)) ?? [];
  return {
    found: [
      ...(found === null ? [NO_SERVER] : sentences(found, values, addresses)),
      ...clientTlsNotes(configured, values),
    ],
    changes: [...files, ...preparations, ...timer, ...service.changes, ...start.changes],
    tasks: [
      ...addressTasks(values),
      ...(configured === null && words.legacy ? inherit(host, words.legacy).tasks : []),
      ...service.tasks,
      ...needs,
      ...tasksOf(checks),
      ...start.tasks,
      ...trustTasks([host.node, host.rex]),
      ...clientTlsAdvice(words, values),
    ],
    mayBegin: () => {
      if (found && !isFounded) software?.mustBeAlone?.(found, checks);
    },
    finish: async () => {
      await takeOverAfterBootstrap(host, values, isFounded);
      if (isFounded && words.address !== undefined) await untilAddressKnown(host, values, found);
    },
  };
}

const NO_SERVER = "No database server: this host gets only a connector.";

async function rulesFor(host: Host, found: FoundServer, { allow, hasFirewall }: SetupOptions): Promise<Change[]> {
  const software = softwareOf(found.server);
  const admitted = allow === undefined ? [] : software.admit(host, found, allow);
  return [...admitted, ...(hasFirewall === true ? await software.closeSocket(host, found, true) : [])];
}

function addressesOf(found: FoundServer | null): FoundAddress[] {
  return findAddresses(found?.facts ?? null, establishedLinks(), ownAddresses());
}

export function valuesFor(
  host: Host,
  words: SetupOptions,
  { found, configured }: { found: FoundServer | null; configured: ConfigValues | null },
): ConfigValues {
  return chooseValues(host, { words, configured, found, addresses: addressesOf(found), taken: takenPorts() });
}

export async function findServer(
  host: Host,
  words: SetupOptions,
  configured: ConfigValues | null,
): Promise<FoundServer | null> {
  const before = configured?.tables["server"]?.["data_directory"];
  const isConnectorOnly = configured !== null && before === undefined && !words.cluster && !words.dataDirectory;
  if (isConnectorOnly) return null;
  const engine = words.engine ?? engineIn(configured);
  const known = before === undefined ? null : String(before);
  const server = chooseServer(host, await findServers(host), { ...words, engine }, known);
  if (server === null) return null;
  const facts = await softwareOf(server).facts(host, server);
  return { server: { ...server, starter: ownStarter(host, server.starter) }, facts };
}

function sentences({ server, facts }: FoundServer, { tables }: ConfigValues, addresses: FoundAddress[]): string[] {
  const { name, dataDirectory, starter, mainProcess } = server;
  const role = { primary: "runs and accepts writes", replica: "runs as a replica", down: "is down" }[facts.role];
  const host = tables["server"]?.["host"];
  const from = addresses.find(({ address }) => address === host)?.from;
  const named = tables["server"]?.["replication_user"];
  const user =
    facts.replicationUser?.name === named ? facts.replicationUser : named && { name: named, from: "agent.toml" };
  const unit = starter.kind === "nobody" ? null : starter.unit;
  const around = mainProcess === null ? null : unitOf(mainProcess);
  const isOthers = unit === null && around !== null && !isOwnUnit(around) && !isManagersUnit(around);
  const isManagers = around !== null && isManagersUnit(around);
  const starts = isManagers ? "" : `, and ${unit ?? "no service unit"} starts it`;
  return [
    `${softwareOf(server).title} ${name} ${role}. Its data: ${dataDirectory}.${facts.configFile ? ` Its configuration: ${facts.configFile}.` : ""}`,
    `It runs as ${facts.account.name}${starts}.`,
    `The other hosts reach it at ${host}, port ${facts.port}${from === undefined ? "" : ` (${from})`}.`,
    `Open between the hosts: ports ${[facts.port, tables["peer"]?.["port"]].filter(Boolean).join(" and ")} (TCP).`,
    ...(user && !isWatching({ top: {}, tables }) ? [`Replicas log in as ${user.name} (${user.from}).`] : []),
    ...(isOthers
      ? [
          `It runs in ${around}, whose main process is another program. If that starts the server, have it stop doing so.`,
        ]
      : []),
  ];
}
