/**
 * `rex agent setup --join`: prepares this host's server for its dataservice, copying the primary if necessary, before
 * the agent is set up.
 */
import { existsSync, realpathSync, statfsSync, statSync } from "node:fs";
import { hostname } from "node:os";
import { dirname, join } from "node:path";
import { ENGINES } from "#shared/domain/engines.ts";
import type { HostView } from "#shared/protocol/hosts.ts";
import { DEFAULT_REPLICATION_USER } from "../../engine/configuration.ts";
import { Deadline } from "../../os/deadline.ts";
import { computeLowSpaceLimit } from "../../os/disks.ts";
import { measureDirectory } from "../../os/files.ts";
import { planAdoption } from "./adopt.ts";
import { planBackups, planStorage } from "./backups.ts";
import { readConfigured, writeToken } from "./config-files.ts";
import type { ConfigValues } from "./config-text.ts";
import { readState } from "./guards.ts";
import { copyPrimary } from "./copy.ts";
import { inheritStanza, getInheritedOptions } from "./inherit.ts";
import { caFile, type Host } from "./host.ts";
import { acceptsConnections } from "./new-address.ts";
import type { Arrangement, FoundServer, SetupOptions } from "./server.ts";
import { findServer, planSetup, planTls, buildConfigValues } from "./setup.ts";
import { SOFTWARE_BY_ENGINE, findServers, getSoftware } from "./software.ts";
import { fetchViewForJoin } from "./trial.ts";
import { watchKeys } from "./watch.ts";
import { fetchCa } from "../../member/coordinator/fetch-ca.ts";
import { parseJoin, type Join } from "#shared/protocol/join.ts";
import { until } from "../../os/wait.ts";
import { SetupError, writeFile, type Change, hostPath } from "../../os/file-changes.ts";
import type { Plan } from "./changes.ts";
import { formatTasks } from "./tasks.ts";

const CONNECTOR_PORTS = { postgres: 6432, mysql: 3306 };
/** How long to wait for the primary's agent. The hosts may be set up in any order, or all at once. */
const PRIMARY_TIMEOUT_MS = 600_000;
const POLL_INTERVAL_MS = 500;

interface JoinContext {
  options: SetupOptions;
  line: Join;
  token: string;
  /** Plans to write the token and the CA's certificate. */
  files: () => Change[];
  fetchView: () => Promise<HostView>;
}

/**
 * Parses this host's join line, and fetches the coordinator's CA if the line has its fingerprint. The line is in
 * `text`. It is printed by `rex create --join`, and holds the coordinator's address and this host's name and token.
 */
export async function createJoinContext(host: Host, cliOptions: SetupOptions, text: string): Promise<JoinContext> {
  const line = findJoinLine(text, cliOptions.host);
  const { coordinator, fingerprint, dataservice, host: name, token } = line;
  assertLineIsForHost(host, { dataservice, host: name }, readConfigured(host));
  const ca =
    fingerprint === null
      ? null
      : await fetchCa(cliOptions.coordinator ?? coordinator, fingerprint).catch(throwAsSetupError);
  const options = {
    coordinator,
    ...cliOptions,
    dataservice,
    host: name,
    caFile: ca === null ? (cliOptions.caFile ?? null) : caFile(host),
  };
  const files = (): Change[] => [
    ...writeToken(host, token),
    ...(ca === null ? [] : writeFile({ path: caFile(host), content: ca, mode: 0o644 }, `write ${caFile(host)}`)),
  ];
  return { options, line, token, files, fetchView: () => fetchViewForJoin(host, options, { token, ca }) };
}

/**
 * Inspects the host and plans the join. Changes nothing. `onAccepted` is called if this host may join with the line.
 * Spec: FOUND-11
 */
export async function planJoin(
  host: Host,
  cliOptions: SetupOptions,
  text: string,
  onAccepted?: (line: Join) => void,
): Promise<Plan> {
  const context = await createJoinContext(host, cliOptions, text);
  const { options, files } = context;
  const configured = readConfigured(host);
  const view = await context.fetchView();
  Object.assign(options, getInheritedOptions(view, cliOptions));
  if (options.backups !== undefined && (!view.isMember || view.watched === true))
    throw new SetupError(["--backups is not for a router, or a member that is only watched: leave it out"]);
  // A host that has joined before only gets the coordinator's address and the token from the new join line.
  if (configured !== null) return beforeSetup(host, { found: [], changes: files() }, options);
  await assertNameIsFree(host, view);
  onAccepted?.(context.line);
  if (view.isMember && view.watched === true) return planWatcher(host, context);
  return view.isMember ? planMember(host, context, view) : planRouter(host, context, view);
}

/** Throws if the join line is for another host, whose token must not replace this host's. */
function assertLineIsForHost(
  host: Host,
  line: Pick<Join, "dataservice" | "host">,
  configured: ConfigValues | null,
): void {
  const top = { state_directory: host.state, ...line, ...configured?.top };
  if (top.dataservice !== line.dataservice || top.host !== line.host) {
    throw new SetupError([
      `this host is ${top.host} of ${top.dataservice}, and the line is for ${line.host} of ${line.dataservice}. Nothing was changed.`,
      "Paste this host's own line. To give the host another name, run `rex agent remove --apply` first.",
    ]);
  }
  readState({ top, tables: {} });
}

function throwAsSetupError(error: unknown): never {
  throw new SetupError([error instanceof Error ? error.message : String(error)]);
}

/** Finds this host's join line. `text` may be the whole output of `rex create --join`. */
function findJoinLine(text: string, wanted = hostname().split(".")[0]?.toLowerCase()): Join {
  const tokens = text.split(/\s+/).filter((word) => word.startsWith("rex_join_"));
  const lines = (tokens.length > 1 ? tokens : [text]).map((word) => {
    const parsed = parseJoin(word);
    if ("refusal" in parsed) throw new SetupError([`--join: ${parsed.refusal}`]);
    return parsed;
  });
  const line = lines.length === 1 ? lines[0] : lines.find(({ host }) => host === wanted);
  if (line) return line;
  throw new SetupError([
    `--join: there are lines for ${lines.map(({ host }) => host).join(", ")}: choose this host's line with --host`,
  ]);
}

/** Chains two stages: `first` prepares the server, and the agent's setup is planned only after that is done. */
export async function beforeSetup(
  host: Host,
  first: Omit<Plan, "tasks"> & Partial<Plan>,
  options: SetupOptions | (() => Promise<SetupOptions>),
): Promise<Plan> {
  const { tasks = [] } = first;
  const next = async (): Promise<Plan> => {
    const given = typeof options === "function" ? await options() : options;
    const { backups } = given;
    return addTasks(tasks, await (backups === undefined ? planSetup(host, given) : planBackups(host, given, backups)));
  };
  if (first.changes.length === 0) return next();
  return { ...first, tasks, next: { what: "set up this host's agent, and start it", plan: next } };
}

/** Adds the tasks to every stage, because only those of the last one are shown. */
function addTasks(tasks: Plan["tasks"], { next, ...plan }: Plan): Plan {
  const later = next && { ...next, plan: async () => addTasks(tasks, await next.plan()) };
  return { ...plan, tasks: [...tasks, ...plan.tasks], ...(later && { next: later }) };
}

async function planRouter(host: Host, { options, files, fetchView }: JoinContext, first: HostView): Promise<Plan> {
  const { engine: seen } = options.engine
    ? first
    : await waitForView(host, fetchView, "a member", ({ engine }) => !!engine);
  const engine = options.engine ?? seen ?? "postgres";
  const port = CONNECTOR_PORTS[ENGINES[engine].protocol];
  const hasPorts = (options.connectorPort ?? options.legacy?.keys["connector.port"]) !== undefined;
  const ports = !hasPorts ? { connectorPort: port, readOnlyPort: port + 1 } : {};
  const found = [`This host is the router ${options.host} of ${options.dataservice}.`];
  return beforeSetup(host, { found, changes: files() }, { ...ports, ...options, engine, isWithoutServer: true });
}

/** Plans the join of a member whose agent only watches its server. Spec: FOUND-13 */
async function planWatcher(host: Host, { options, files }: JoinContext): Promise<Plan> {
  const found = await findServer(host, options, null);
  if (found === null)
    throw new SetupError([`${options.host} is a member, and needs a server: leave --without-server out`]);
  const fullOptions = { ...options, serverKeys: watchKeys(found, options) };
  // This throws if the operator must supply `--address`, so it comes before any change.
  buildConfigValues(host, fullOptions, { found, configured: null });
  const intro = `This host is ${options.host} of ${options.dataservice}, which is only watched.`;
  return beforeSetup(host, { found: [intro], changes: files() }, fullOptions);
}

async function planMember(host: Host, context: JoinContext, view: HostView): Promise<Plan> {
  const { options, token, files } = context;
  const { primary } = view;
  if (primary === undefined)
    throw new SetupError([`${options.dataservice} has no primary just now: \`rex ls\` says why`]);
  const isPrimary = primary === options.host;
  const intro = `This host is ${options.host} of ${options.dataservice}, ${isPrimary ? "the primary" : `a replica of ${primary}`}.`;
  const isNamed = options.cluster !== undefined || options.dataDirectory !== undefined;
  if (!isNamed && (await findServers(host)).length === 0) {
    const next = {
      what: "prepare it for the dataservice, and set up its agent",
      plan: () => planMember(host, context, view),
    };
    return { found: [intro], changes: [createServer(host, view)], tasks: [], next };
  }
  const found = await findServer(host, options, null);
  if (found === null)
    throw new SetupError([`${options.host} is a member, and needs a server: leave --without-server out`]);
  const software = getSoftware(found.server);
  const isCopied = !isPrimary && (await needsCopy(host, found));
  // This throws if the operator must supply `--address`, so it comes before any change.
  const { tables } = buildConfigValues(host, options, { found, configured: null });
  const arrangement: Arrangement = {
    member: options.host ?? "",
    address: String(tables["server"]?.["host"]),
    streamTag: view.streamTag,
    isPrimary,
    isCopied,
    login:
      options.replicationUser === undefined
        ? { name: DEFAULT_REPLICATION_USER, password: getReplicationPassword(view) }
        : null,
    allow: options.allow,
    hasBackups: options.backups !== undefined,
  };
  const arranged = await software.arrange(host, found, arrangement);
  const role = isCopied ? undefined : await software.inheritRole?.(host, found, view);
  const fullOptions = {
    ...options,
    hasFirewall: false,
    ...arranged.options,
    ...(options.rebuild && { rebuild: options.rebuild }),
  };
  const values = () => buildConfigValues(host, fullOptions, { found, configured: null });
  // This throws if the storage is not mounted or the backup tool is missing.
  const storage =
    options.backups === undefined
      ? []
      : await planStorage(host, found, { storage: options.backups, name: String(options.dataservice) });
  const seen = [intro, `${software.title} ${found.server.name} ${isCopied ? "holds no data" : "keeps its data"}.`];
  const assertReady = (): void => software.assertNoOtherManager?.(found, arranged.checks ?? []);
  if (isCopied && !hasPrimary(view))
    return { found: seen, tasks: [], assertReady, ...planWaitForPrimary(host, context, primary) };
  // `member replace` rotates the peer key, so the one in `view` can be retired before it is used. Spec: TOKEN-7
  const readView = (): Promise<HostView> => context.fetchView().catch(() => view);
  const adopted = isCopied
    ? await planAdoption(host, { found, view, readView, options, login: arrangement.login })
    : null;
  // A host that adopts the primary's `pg_hba.conf` admits the same clients as the primary, so its socket is not
  // restricted by default.
  const restrictsSocket = options.hasFirewall === true || (isCopied && !adopted?.hasRules);
  const stanza = await inheritStanza(host, found, options.legacy);
  const changes = [
    ...files(),
    ...(adopted?.hasRules ? [] : await software.restrictSocket(host, found, restrictsSocket)),
    // The archive's settings and the certificate come first, so that one restart puts all settings into effect.
    ...(isCopied ? [] : storage),
    // A server that can reload gets its certificate later, when the primary's configuration has replaced its own.
    ...(isCopied && software.canReload ? [] : await planTls(host, found, values())),
    ...arranged.changes,
    ...(role?.changes ?? []),
    ...stanza,
    ...(adopted ? [copyPrimary(host, { found, values, token, view, readView, adopted })] : []),
  ];
  const tasks = [...arranged.tasks, ...(role?.tasks ?? []), ...(adopted?.tasks ?? [])].filter(
    ({ requirement }) => requirement !== "stanza" || (stanza.length === 0 && options.backups === undefined),
  );
  if (arranged.awaitsRestart) {
    const finish = (): Promise<void> => Promise.reject(new SetupError(["Left to you:", ...formatTasks(tasks)]));
    return { found: seen, changes, tasks, assertReady, finish };
  }
  return beforeSetup(host, { found: seen, changes, tasks, assertReady }, async () => {
    const isCloned =
      options.rebuild === undefined && (await hasRoomForCopy(hostPath(host, found.server.dataDirectory)));
    return isCloned ? { ...fullOptions, rebuild: "clone" } : fullOptions;
  });
}

function planWaitForPrimary(host: Host, context: JoinContext, primary: string): Pick<Plan, "changes" | "next"> {
  const reported = () => waitForView(host, context.fetchView, `the agent of ${primary}`, hasPrimary);
  const apply = async (): Promise<void> => void (await reported());
  return {
    changes: [{ what: `wait until the agent of ${primary} has reported`, details: [], apply }],
    next: {
      what: "take over its configuration, copy it, and set up this host's agent",
      plan: async () => planMember(host, context, await reported()),
    },
  };
}

/**
 * Whether there is room for a second copy next to the data directory, which a rebuild by clone needs. Setup prefers a
 * clone to a rewind, because it repairs more cases and discards nothing.
 */
export async function hasRoomForCopy(dataDirectory: string): Promise<boolean> {
  const directory = realpathSync(dataDirectory);
  if (statSync(directory).dev !== statSync(dirname(directory)).dev) return false;
  const { bavail, blocks, bsize } = statfsSync(directory);
  return (await measureDirectory(directory)) + computeLowSpaceLimit(blocks * bsize) < bavail * bsize;
}

export function getReplicationPassword({ replicationPassword }: HostView): string {
  if (replicationPassword !== undefined) return replicationPassword;
  throw new SetupError(["this host is not a member, so it gets no replication password"]);
}

function hasPrimary({ members, primary }: HostView): boolean {
  return members.some(({ member, server, agent }) => member === primary && server !== null && agent !== null);
}

/**
 * Throws if another host already has this name. Two agents under one name would take both hosts out of service. The
 * coordinator also refuses an agent that comes with a fresh state under a known name.
 */
async function assertNameIsFree(host: Host, { host: name, members, primary }: HostView): Promise<void> {
  const { server = null, agent = null } = members.find(({ member }) => member === name) ?? {};
  if (server === null) return;
  if (existsSync(join(host.state, "state.json")) && !(agent !== null && (await acceptsConnections(agent)))) return;
  throw new SetupError([
    `the line is for ${name}, which is the host at ${server.host}${name === primary ? " and the primary" : ""}. Nothing was changed.`,
    `Paste this host's own line; \`rex member add NAME --join\` makes one. If this host is to replace that one, \`rex member replace ${name}\` does.`,
  ]);
}

function createServer(host: Host, { engine }: HostView): Change {
  const candidates = engine ? [SOFTWARE_BY_ENGINE[engine]] : Object.values(SOFTWARE_BY_ENGINE);
  const [change] = candidates.flatMap((software) => software.create(host) ?? []);
  if (change) return change;
  const title = engine ? ENGINES[engine].title : "the database server";
  throw new SetupError([
    `there is no database server on this host: install ${title} in the version of the other members, or name an empty directory for it with --data-directory`,
  ]);
}

/**
 * Whether the server is to be replaced by a copy of the primary. Only a server in which nothing was ever stored is
 * replaced.
 */
async function needsCopy(host: Host, found: FoundServer): Promise<boolean> {
  const { server, facts } = found;
  const software = getSoftware(server);
  if (facts.upstream !== null) return false;
  if (await software.isUnused(host, found)) return true;
  // A replica without an upstream is the result of an interrupted copy, or gets its log in another way.
  if (facts.role === "replica") return false;
  const state =
    facts.role === "down" ? "is down, so setup cannot check it for data: start it" : "holds data, and is not a replica";
  throw new SetupError([
    `${software.title} ${server.name} ${state}. Nothing was changed.`,
    `To have it replaced by a clone of the primary, stop it, move everything out of ${server.dataDirectory}, and run this command again.`,
  ]);
}

async function waitForView(
  host: Host,
  fetchView: JoinContext["fetchView"],
  whom: string,
  isReady: (view: HostView) => boolean,
): Promise<HostView> {
  const remedy = "run `rex agent setup --join` there. If it asks for a restart of the server, do that and run it again";
  const found = await until(
    { everyMs: POLL_INTERVAL_MS, deadline: new Deadline(PRIMARY_TIMEOUT_MS) },
    async (attempt) => {
      const view = await fetchView();
      if (isReady(view)) return view;
      if (attempt % 20 === 2) host.writeError(`waiting for ${whom} to report: ${remedy}\n`);
      return null;
    },
  );
  if (found) return found;
  throw new SetupError([
    `${whom} has not reported within ${PRIMARY_TIMEOUT_MS / 60_000} min: set that host up, then run this command again`,
  ]);
}
