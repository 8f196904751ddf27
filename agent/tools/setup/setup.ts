/** `rex agent setup`: sets up the agent for this host's existing server, without interrupting any session. */
import { isCopyIncarnation } from "#shared/domain/host-replacement.ts";
import { listEstablishedConnections, findAddresses, ownAddresses, takenPorts, type FoundAddress } from "./address.ts";
import { assertCoordinatorIsCurrent, checksToTasks, checkTrialConfig } from "./trial.ts";
import { trustTasks, assertSameServer, assertWillNotFence, readState } from "./guards.ts";
import { originalStarter } from "./before.ts";
import { chooseServer, findServers, getSoftware } from "./software.ts";
import { configFiles, getConfiguredEngine, recordOriginalState, readConfigured, readToken } from "./config-files.ts";
import type { ConfigValues } from "./config-text.ts";
import { clientTlsAdvice, clientTlsNotes } from "./connector-tls.ts";
import type { Host } from "./host.ts";
import { inherit, inheritTimer } from "./inherit.ts";
import { addressTasks, assertReachable, waitUntilAddressKnown } from "./new-address.ts";
import { planRepairs } from "./repair.ts";
import type { FoundServer, SetupOptions } from "./server.ts";
import { planServices } from "./services.ts";
import { planStartHandover, takeOverAfterBootstrap } from "./start-handover.ts";
import { readSystemdUnit } from "../../os/processes.ts";
import { chooseValues } from "./values.ts";
import { isManagerUnit } from "../../os/managers.ts";
import { isWatching, planWatch } from "./watch.ts";
import { isOwnUnit } from "./unit-files.ts";
import { SetupError, type Change } from "../../os/file-changes.ts";
import type { Plan } from "./changes.ts";
import { isLoopbackAddress } from "../../os/networks.ts";
import { offerNarrowing, planNewListening } from "./listening.ts";

/**
 * Inspects the host and plans the setup. Changes nothing. Throws a SetupError if the operator must decide something
 * first. Spec: FOUND-9
 */
export async function planSetup(host: Host, options: SetupOptions): Promise<Plan> {
  const configured = readConfigured(host);
  const found = await findServer(host, options, configured);
  assertSameServer(host, configured, found);
  const watches =
    options.isTakenOver !== true && (isWatching(configured) || options.serverKeys?.["watch_only"] === true);
  if (found !== null && watches) {
    const values = buildConfigValues(host, options, { found, configured });
    return planWatch(host, options, {
      found,
      values,
      configured,
      sentences: describeServer(found, values, findHostAddresses(found)),
    });
  }
  if (options.watchUser !== undefined)
    throw new SetupError(["--watch-user is for a member that only watches: leave it out"]);
  const rules = found === null ? [] : await planAccessRules(host, found, options);
  if (rules.length > 0) {
    // The agent must be restarted afterwards, because it decides only at startup whether it can use the firewall.
    const next = {
      what: "bring the agent up to date",
      plan: () => planSetup(host, { ...options, isAgentOutdated: options.hasFirewall === true }),
    };
    return { found: [], changes: rules, tasks: [], next };
  }
  const isManaged = found !== null && configured !== null && !isWatching(configured);
  const listenLine = isManaged ? getSoftware(found.server).findListenLine(host, found) : null;
  const old = String(configured?.tables["server"]?.["host"]);
  const moved = found && (await planNewListening(host, found, listenLine, { old, address: options.address ?? old }));
  if (moved) {
    const next = { what: "give the agent the new address", plan: () => planSetup(host, options) };
    return { found: [], ...moved, ...(moved.tasks.length === 0 && { next }) };
  }
  // Repairs depend on the host's address, so a lost one is replaced first.
  const mayRepair = isManaged && addressTasks(configured).length === 0;
  const repairs = mayRepair ? await planRepairs(host, options, { found, configured }) : { changes: [], tasks: [] };
  const pending = repairs.changes.filter(({ what }) => !options.repaired?.includes(what));
  if (pending.length > 0) {
    // One repair may reveal the need for another, as when setup could not log in before.
    const repaired = [...(options.repaired ?? []), ...pending.map(({ what }) => what)];
    const next = { what: "check the rest", plan: () => planSetup(host, { ...options, repaired }) };
    return { found: [], changes: pending, tasks: repairs.tasks, next };
  }
  const addresses = findHostAddresses(found);
  const values = buildConfigValues(host, options, { found, configured });
  assertReachable(configured, values, found);
  const token = readToken(host, options);
  const state = readState(values);
  assertWillNotFence({ values, state, found });

  const isBootstrapped = state?.founded === true;
  const files = [...(await recordOriginalState(host, found)), ...configFiles(host, { values, configured, token })];
  const service = await planServices(host, {
    values,
    found,
    isChanged: files.length > 0 || options.isAgentOutdated === true,
  });
  const start = await planStartHandover(host, { found, values, isBootstrapped });
  const timer = await inheritTimer(host, options.legacy, values);
  const checks = await checkTrialConfig(host, values, token);
  const software = found && getSoftware(found.server);
  // If this server is a copy of the primary, warnings do not stop the setup. It has the primary's settings, with which
  // the dataservice already runs.
  const isCopy = state !== null && isCopyIncarnation(state.incarnation);
  const blockingChecks = checks.filter(({ level }) => !isCopy || level !== "warning");
  if (found && !isBootstrapped) software?.assertManageable(host, found, blockingChecks);
  const replicationTasks = (found && software?.tasks(found, values.tables["server"] ?? {}, checks)) ?? [];
  const preparations = found
    ? [...getSoftware(found.server).prepare(found, checks), ...(await planTls(host, found, values))]
    : [];
  return {
    found: [
      ...(found === null ? [NO_SERVER] : describeServer(found, values, addresses)),
      ...clientTlsNotes(configured, values),
    ],
    changes: [...files, ...preparations, ...timer, ...service.changes, ...start.changes],
    tasks: [
      ...repairs.tasks,
      ...addressTasks(values),
      ...(await offerNarrowing(host, listenLine, options.address ?? old)),
      ...(configured === null && options.legacy ? inherit(host, options.legacy).tasks : []),
      ...service.tasks,
      ...replicationTasks,
      ...checksToTasks(checks),
      ...start.tasks,
      ...trustTasks([host.node, host.rex]),
      ...clientTlsAdvice(options, values),
    ],
    assertReady: () => {
      assertCoordinatorIsCurrent(checks);
      if (found && !isBootstrapped) software?.assertNoOtherManager?.(found, checks);
    },
    finish: async () => {
      await takeOverAfterBootstrap(host, values, isBootstrapped);
      if (isBootstrapped && options.address !== undefined) await waitUntilAddressKnown(host, values, found);
    },
  };
}

/** A server whose address is loopback has no traffic with other hosts. Spec: TLS-8 */
export async function planTls(host: Host, found: FoundServer, { tables }: ConfigValues): Promise<Change[]> {
  return isLoopbackAddress(String(tables["server"]?.["host"])) ? [] : getSoftware(found.server).certify(host, found);
}

const NO_SERVER = "No database server: this host gets only a connector.";

async function planAccessRules(
  host: Host,
  found: FoundServer,
  { allow, hasFirewall }: SetupOptions,
): Promise<Change[]> {
  const software = getSoftware(found.server);
  const admitted = allow === undefined ? [] : software.admit(host, found, allow);
  return [...admitted, ...(hasFirewall === true ? await software.restrictSocket(host, found, true) : [])];
}

function findHostAddresses(found: FoundServer | null): FoundAddress[] {
  return findAddresses(found?.facts ?? null, listEstablishedConnections(), ownAddresses());
}

export function buildConfigValues(
  host: Host,
  options: SetupOptions,
  { found, configured }: { found: FoundServer | null; configured: ConfigValues | null },
): ConfigValues {
  // A server that is down, or is about to be replaced by a copy, will need its port too.
  const taken = new Set([...takenPorts(), ...(found ? [found.facts.port] : [])]);
  return chooseValues(host, { options, configured, found, addresses: findHostAddresses(found), taken });
}

export async function findServer(
  host: Host,
  options: SetupOptions,
  configured: ConfigValues | null,
): Promise<FoundServer | null> {
  const before = configured?.tables["server"]?.["data_directory"];
  const isConnectorOnly = configured !== null && before === undefined && !options.cluster && !options.dataDirectory;
  if (isConnectorOnly) return null;
  const engine = options.engine ?? getConfiguredEngine(configured);
  const known = before === undefined ? null : String(before);
  const server = chooseServer(host, await findServers(host), { ...options, engine }, known);
  if (server === null) return null;
  const facts = await getSoftware(server).facts(host, server);
  return { server: { ...server, starter: originalStarter(host, server.starter) }, facts };
}

function describeServer({ server, facts }: FoundServer, { tables }: ConfigValues, addresses: FoundAddress[]): string[] {
  const { name, dataDirectory, starter, mainProcess } = server;
  const role = { primary: "runs and accepts writes", replica: "runs as a replica", down: "is down" }[facts.role];
  const host = tables["server"]?.["host"];
  const from = addresses.find(({ address }) => address === host)?.from;
  const named = tables["server"]?.["replication_user"];
  const user =
    facts.replicationUser?.name === named ? facts.replicationUser : named && { name: named, from: "agent.toml" };
  const unit = starter.kind === "nobody" ? null : starter.unit;
  const runningUnit = mainProcess === null ? null : readSystemdUnit(mainProcess);
  const isInForeignUnit =
    unit === null && runningUnit !== null && !isOwnUnit(runningUnit) && !isManagerUnit(runningUnit);
  const isInManagerUnit = runningUnit !== null && isManagerUnit(runningUnit);
  const starts = isInManagerUnit ? "" : `, and ${unit ?? "no service unit"} starts it`;
  return [
    `${getSoftware(server).title} ${name} ${role}. Its data: ${dataDirectory}.${facts.configFile ? ` Its configuration: ${facts.configFile}.` : ""}`,
    `It runs as ${facts.account.name}${starts}.`,
    `The other hosts reach it at ${host}, port ${facts.port}${from === undefined ? "" : ` (${from})`}.`,
    `Open between the hosts: ports ${[facts.port, tables["peer"]?.["port"]].filter(Boolean).join(" and ")} (TCP).`,
    ...(user && !isWatching({ top: {}, tables }) ? [`Replicas log in as ${user.name} (${user.from}).`] : []),
    ...(isInForeignUnit
      ? [
          `It runs in ${runningUnit}, whose main process is another program. If that starts the server, have it stop doing so.`,
        ]
      : []),
  ];
}
