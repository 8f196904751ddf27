/**
 * `rex agent` and `rex coordinator`, which run as processes of their own. Their modules are loaded on demand, so that
 * the console starts fast, and works even if those modules are not installed.
 */
import { existsSync } from "node:fs";
import type { StartAgents } from "#shared/domain/coordinator-check.ts";
import type { Diagnose } from "#shared/domain/diag.ts";
import type { LocalRestore, LocalVerify } from "#shared/domain/recovery.ts";
import type { CoordinatorSeed } from "#shared/net/seed.ts";
import { waitForStandby } from "../copies/standby.ts";
import { failure, toRecoveryFailure, usageFailure } from "../failure.ts";
import { reportingHosts } from "../reporting-hosts.ts";
import type { Session } from "../session.ts";
import { CONTINUE_HELP, type ContinueMain, parseContinue, runContinue, WITHOUT_OPTION } from "./agent-continue.ts";
import { parseStatus, runStatus, STATUS_HELP, type StatusMain } from "./agent-status.ts";
import {
  parseContainerCall,
  parseInspect,
  parseSetupAction,
  listActionOptions,
  parseRemove,
  parseSetup,
  parseRehearsal,
  parseServiceVerb,
  SETUP_DETAILS,
  SETUP_OPTIONS,
  type SetupAction,
} from "./agent-setup.ts";
import { COMMAND_DEFAULTS, formatUsage, type CommandCall, type CommandSpec } from "./command.ts";
import { CHECK_HELP, CHECK_OPTIONS, givenFlags, runCheck } from "./coordinator-check.ts";
import { COPY_VERBS, runCopyVerb, readSeedOption } from "./coordinator-copies.ts";
import {
  COORDINATOR_OPTIONS,
  parseCoordinator,
  DEFAULT_LISTEN_ADDRESS,
  type CoordinatorFlags,
} from "./coordinator-options.ts";
import { expectNoOperands, optionText } from "./operands.ts";
import { hostAndPort } from "#shared/domain/names.ts";
import { isLoopback } from "#shared/net/proxy.ts";

const AGENT_MODULE = "../../agent/main.ts";
const CHECK_MODULE = "../../agent/tools/check/main.ts";
const SETUP_MODULE = "../../agent/tools/setup/main.ts";
const CONTAINER_MODULE = "../../agent/tools/container/main.ts";
const RECOVERY_MODULE = "../../agent/backup/recovery/main.ts";
const DIAG_MODULE = "../../agent/tools/diag/main.ts";
const SIMULATED_MODULE = "../../agent/tools/simulated/main.ts";
const SELFHOST_MODULE = "../../selfhost/main.ts";
const COORDINATOR_MODULE = "../../selfhost/runtime/run.ts";
/** This directory exists only if systemd is running. Without systemd, setup starts no service. */
const SYSTEMD = "/run/systemd/system";
/** The service's unit may be from before `--plain-http`, and must still start. Setup decides what that unit serves. */
const SERVICE_DATA = "/var/lib/interrex-coordinator";
const DEFAULT_CONFIG = "/etc/interrex/agent.toml";

type AgentMain = (argv: { config: string; json: boolean }) => Promise<number>;
type SetupMain = (options: object, mode: { apply: boolean; json: boolean }) => Promise<number>;
type ContainerMain = (options: object, command: string[]) => Promise<number>;
type RehearseMain = (options: object, json: boolean) => Promise<number>;
type InspectMain = (config: string, directory: string) => Promise<number>;
type ServiceMain = (verb: string) => Promise<number>;
type RemoveCoordinatorMain = (
  options: { isForced: boolean; reporting: () => Promise<string[]> },
  mode: { apply: boolean; json: boolean },
) => Promise<number>;
type RemoveMain = (mode: { apply: boolean; json: boolean; isPurged: boolean; isForced: boolean }) => Promise<number>;
type SetupCoordinatorMain = (
  options: {
    typed: CoordinatorFlags;
    usual: typeof DEFAULT_LISTEN_ADDRESS;
    isForced: boolean;
    seed: CoordinatorSeed | undefined;
  },
  mode: { apply: boolean; json: boolean },
) => Promise<number>;
type CoordinatorMain = (
  argv: CoordinatorFlags & { data: string; seed: CoordinatorSeed | undefined },
) => Promise<number>;

/** Runs this host's agent. */
const AGENT_RUN: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "agent",
  summary: "run this host's agent",
  example: "rex agent --check",
  options: [
    { flags: "--config <file>", summary: `the agent's configuration (with --check ${DEFAULT_CONFIG} is the default)` },
    { flags: "--check", summary: "check that the host is ready for the agent, and change nothing" },
  ],
  availability: "command-line",
  run: async (call, session) => {
    expectNoOperands(call, AGENT_RUN);
    const check = call.options["check"] === true;
    const config = check ? resolveConfigPath(call) : requireOption(call, "config", AGENT_RUN);
    const main = await (check
      ? load<AgentMain>(CHECK_MODULE, "checkMain")
      : load<AgentMain>(AGENT_MODULE, "agentMain"));
    return main({ config, json: session.json });
  },
};

/** Sets up, runs or removes this host's agent. */
export const AGENT: CommandSpec = {
  ...AGENT_RUN,
  operands: "[setup | remove | status | continue | inspect DIRECTORY | rehearse-upgrade VERSION]",
  summary: "set up, run or remove this host's agent",
  details: SETUP_DETAILS,
  example: "rex agent setup --join --apply",
  options: [...AGENT_RUN.options, ...SETUP_OPTIONS, WITHOUT_OPTION],
  complete: (before) =>
    before.length === 0 ? ["setup", "remove", "status", "continue", "inspect", "rehearse-upgrade"] : [],
  findSubcommand: (word) => {
    if (word === "status") return { ...AGENT, ...STATUS_HELP };
    if (word === "continue") return { ...AGENT, ...CONTINUE_HELP };
    return word === "setup" || word === "remove"
      ? { ...AGENT, operands: word, options: listActionOptions(word) }
      : null;
  },
  run: (call, session) => {
    if (call.operands[0] === "status") return runStatusCommand(call, session);
    if (call.operands[0] === "continue") return runContinueCommand(call, session);
    if (call.operands[0] === "inspect") return runInspectCommand(call);
    const verb = parseServiceVerb(call);
    // Ignoring the option could stop another server than the one that was meant.
    if (verb !== null && (call.options["config"] ?? DEFAULT_CONFIG) !== DEFAULT_CONFIG)
      throw failure("usage", `'agent service' acts only on the server of ${DEFAULT_CONFIG}`, "leave --config out");
    if (verb !== null) return load<ServiceMain>(SETUP_MODULE, "serviceMain").then((main) => main(verb));
    const entry = parseContainerCall(call);
    if (entry)
      return load<ContainerMain>(CONTAINER_MODULE, "containerMain").then((main) => main(entry.words, entry.command));
    const rehearsal = parseRehearsal(call);
    if (rehearsal)
      return load<RehearseMain>(SETUP_MODULE, "rehearseMain").then((main) => main(rehearsal, session.json));
    const action = parseSetupAction(call);
    return action === null ? AGENT_RUN.run(call, session) : setUpOrRemove(action, call, session);
  },
};

/** Returns the path given by `--config`, or else the file that `rex agent setup` writes. */
export function resolveConfigPath(call: CommandCall, defaultPath = DEFAULT_CONFIG, spec = AGENT_RUN): string {
  const named = optionText(call, "config");
  if (named !== undefined) return named;
  if (existsSync(defaultPath)) return defaultPath;
  throw usageFailure(`--config is missing, and there is no ${defaultPath}`, formatUsage(spec));
}

async function runStatusCommand(call: CommandCall, session: Session): Promise<number> {
  parseStatus(call);
  const config = resolveConfigPath(call, DEFAULT_CONFIG, { ...AGENT, ...STATUS_HELP });
  const main = await load<StatusMain>(AGENT_MODULE, "statusMain");
  return runStatus(session, () => main(config));
}

async function runContinueCommand(call: CommandCall, session: Session): Promise<number> {
  const [without, config] = [parseContinue(call), resolveConfigPath(call)];
  const main = await load<ContinueMain>(AGENT_MODULE, "continueMain");
  return runContinue(session, () => main(config, without));
}

async function runInspectCommand(call: CommandCall): Promise<number> {
  const [directory, config] = [parseInspect(call), resolveConfigPath(call)];
  const main = await load<InspectMain>(RECOVERY_MODULE, "inspectMain");
  return main(config, directory).catch((error: unknown) => {
    throw toRecoveryFailure(error) ?? error;
  });
}

async function setUpOrRemove(action: SetupAction, call: CommandCall, session: Session): Promise<number> {
  const mode = { apply: call.options["apply"] === true, json: session.json };
  if (action === "setup") {
    const options = parseSetup(call);
    return (await load<SetupMain>(SETUP_MODULE, "setupMain"))(options, mode);
  }
  parseRemove(call);
  const [isPurged, isForced] = [call.options["purge"] === true, call.options["force"] === true];
  return (await load<RemoveMain>(SETUP_MODULE, "removeMain"))({ ...mode, isPurged, isForced });
}

/** Runs a coordinator on this host. */
export const COORDINATOR: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "coordinator",
  operands: "[setup | remove | check | backup FILE | restore FILE [DATASERVICE] | remove-standby]",
  summary: "run, check, back up or restore a coordinator",
  details: [
    "",
    "setup    shows the service unit that runs it from now on, under an account of its own; with --apply it is installed",
    "         and started. Its state is in /var/lib/interrex-coordinator then. With --tls, `rex` needs no flags on this host.",
    "         What you leave out stays as an earlier setup made it.",
    "remove   shows what is deleted, and deletes it with --apply: the unit, and the state with the secrets and the CA's key.",
    "check    runs two failovers with simulated agents, and judges its latencies: `help coordinator check`.",
    "backup   writes all dataservices and the secrets of the running coordinator into FILE. - is standard output.",
    "restore  loads them into a running coordinator with the same secret. With --move the agents follow automatically.",
    "",
    "A standby takes over when the coordinator is lost, until you run remove-standby. To set one up, on a second host:",
    "  ssh mon1 rex coordinator backup - | rex coordinator setup --standby - --apply",
  ],
  example: "rex coordinator setup --tls --apply",
  options: [...COORDINATOR_OPTIONS, ...CHECK_OPTIONS],
  availability: "command-line",
  complete: (before) => (before.length === 0 ? ["setup", "remove", "check", ...Object.keys(COPY_VERBS)] : []),
  findSubcommand: (word) => (word === "check" ? CHECK_HELP : null),
  run: async (call, session) => {
    if (call.operands[0] === "check")
      return runCheck(call, session, () => load<StartAgents>(SIMULATED_MODULE, "startAgents"));
    const copying = runCopyVerb(call, session);
    if (copying) return copying;
    const [misplaced] = givenFlags(call, "check");
    if (misplaced)
      throw failure(
        "usage",
        `${misplaced} belongs to 'coordinator check'${misplaced === "--location" ? " and 'restore'" : ""}`,
        "leave it out",
      );
    if (call.operands[0] === "remove") return removeCoordinator(call, session);
    const isSetup = call.operands[0] === "setup";
    expectNoOperands({ ...call, operands: call.operands.slice(Number(isSetup)) }, COORDINATOR);
    const typed = parseCoordinator(call);
    const seed = await readSeedOption(call, session, isSetup);
    if (seed?.standby?.other.url.startsWith("https:") ?? seed?.authority) typed.tls ??= {};
    const isForced = call.options["force"] === true;
    const isApplied = call.options["apply"] === true;
    if (isSetup) {
      const wrong = typed.port === 0 ? "--port 0" : optionText(call, "data") === undefined ? null : "--data";
      if (wrong !== null) throw failure("usage", `setup takes no ${wrong}`, "leave it out");
      const main = await load<SetupCoordinatorMain>(SELFHOST_MODULE, "setupCoordinatorMain");
      const status = await main(
        { typed, usual: DEFAULT_LISTEN_ADDRESS, isForced, seed },
        { apply: isApplied, json: session.json },
      );
      if (status === 0 && isApplied && seed && existsSync(SYSTEMD)) await waitForStandby(session, seed);
      return status;
    }
    if (isApplied || isForced) {
      throw failure("usage", `${isApplied ? "--apply" : "--force"} belongs to 'coordinator setup'`, "leave it out");
    }
    const data = requireOption(call, "data", COORDINATOR);
    if (typed.host !== undefined && !typed.tls && !typed.isPlain && data !== SERVICE_DATA) assertLoopback(typed.host);
    const coordinatorMain = await load<CoordinatorMain>(COORDINATOR_MODULE, "coordinatorMain");
    return coordinatorMain({ data, seed, ...DEFAULT_LISTEN_ADDRESS, ...typed });
  },
};

/** Spec: TLS-9 */
function assertLoopback(host: string): void {
  const url = URL.parse(`http://${hostAndPort(host, 1)}`);
  if (url === null || isLoopback(url)) return;
  throw failure(
    "usage",
    `--host ${host} would send tokens and keys to other hosts in clear`,
    "add --tls, with --http on until all agents use https. Behind a proxy that ends TLS, add --plain-http",
  );
}

async function removeCoordinator({ operands, options }: CommandCall, session: Session): Promise<number> {
  if (operands.length > 1 || Object.keys(options).some((name) => name !== "apply" && name !== "force"))
    throw usageFailure("'coordinator remove' takes only --apply and --force", "coordinator remove [--force] [--apply]");
  const main = await load<RemoveCoordinatorMain>(SELFHOST_MODULE, "removeCoordinatorMain");
  const request = { isForced: options["force"] === true, reporting: () => reportingHosts(session) };
  return main(request, { apply: options["apply"] === true, json: session.json });
}

export async function loadRecovery(): Promise<{
  restoreMain: LocalRestore<AbortSignal>;
  verifyMain: LocalVerify<AbortSignal>;
}> {
  return {
    restoreMain: await load<LocalRestore<AbortSignal>>(RECOVERY_MODULE, "restoreMain"),
    verifyMain: await load<LocalVerify<AbortSignal>>(RECOVERY_MODULE, "verifyMain"),
  };
}

export function loadDiag(): Promise<Diagnose> {
  return load(DIAG_MODULE, "diagMain");
}

function requireOption(call: CommandCall, option: string, spec: CommandSpec): string {
  const text = optionText(call, option);
  if (text === undefined) throw usageFailure(`--${option} is missing`, formatUsage(spec));
  return text;
}

async function load<Main>(module: string, name: string): Promise<Main> {
  try {
    const loaded = (await import(new URL(module, import.meta.url).href)) as Record<string, unknown>;
    return loaded[name] as Main;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ERR_MODULE_NOT_FOUND") throw error;
    throw failure(
      "not-installed",
      `this installation cannot run it: ${(error as Error).message}`,
      "install the whole of Interrex",
    );
  }
}
