/** `rex agent --check`: checks everything that the agent will need, also on the other hosts. Changes nothing. */
import { pino } from "pino";
import type { HostView } from "#shared/protocol/hosts.ts";
import { CONNECTOR_TLS } from "./connector-certificate.ts";
import { checkCoordinatorAccess, COORDINATOR, STANDBY } from "./coordinator.ts";
import { HOOK } from "./hooks.ts";
import { CONFIGURATION, HOST } from "./host.ts";
import { PASSWORD_FILES } from "./password-files.ts";
import { checkPeers, PEERS } from "./peers.ts";
import { Backups } from "../../backup/backups.ts";
import { BACKUP_REQUIREMENTS } from "../../backup/check.ts";
import type { AgentConfig } from "../../config/config.ts";
import { FIREWALL } from "../../member/firewall/find.ts";
import type { ClusterContext } from "../../engine/engine.ts";
import {
  withSubject,
  causedBy,
  type CheckJson,
  checkToJson,
  type RequirementInfo,
  failing,
  evaluateRequirements,
  toEngineCheck,
  getErrorMessage,
  type EngineCheck,
} from "../../engine/requirements.ts";
import { makeEngine } from "../../engine/registry.ts";
import { withTimeout } from "../../os/deadline.ts";
import { announceToMembers } from "../../member/peer/announce.ts";

/** The timeout of each part of the check. Every request within a part has a shorter timeout of its own. */
const PART_TIMEOUT_MS = 14_000;
const PROGRESS_EVERY_MS = 1_000;

const LOCAL_REQUIREMENTS = [CONFIGURATION, ...PASSWORD_FILES, ...HOST];
const FINISHES_IN_TIME: RequirementInfo = {
  code: "check-finishes",
  line: "*",
  must: "each part of the check ends within 14 s",
};

/** What is required of every host, whatever its engine. */
export const HOST_REQUIREMENTS: Record<string, RequirementInfo[]> = {
  "The host": [...LOCAL_REQUIREMENTS, FIREWALL, ...CONNECTOR_TLS, HOOK, FINISHES_IN_TIME],
  "The coordinator": [...COORDINATOR, STANDBY],
  "The other agents": PEERS,
  "The backups": BACKUP_REQUIREMENTS,
};

/** One part of the check: its name for progress messages, and its pending results. */
type Part = [string, Promise<EngineCheck[]>];

/**
 * Runs all checks and prints their results, as text or as one JSON document. Returns the exit status: 0 if no check has
 * failed, even if there are warnings.
 */
export async function checkAgent(config: AgentConfig, { json }: { json: boolean }): Promise<number> {
  const checks = await agentChecks(config, (pending) => process.stderr.write(`waiting for ${pending.join(" and ")}\n`));
  const ok = checks.every((check) => check.ok);
  process.stdout.write(
    json ? `${JSON.stringify({ ok, checks: checks.flatMap(toDocumentedJson) })}\n` : formatChecks(checks),
  );
  return ok ? 0 : 1;
}

function toDocumentedJson(line: EngineCheck): CheckJson[] {
  const { alias, setup: _setup, sameAs: _sameAs, hasTimedOut: _hasTimedOut, ...check } = checkToJson(line);
  return alias === undefined ? [check] : [check, { ...check, name: alias }];
}

/**
 * Runs all checks and returns their results in a fixed order. `onWait` is called each second with the names of the
 * parts that are still running. Throws a ConfigError if the agent could not even start. Spec: FOUND-5
 */
export async function agentChecks(
  config: AgentConfig,
  onWait: (pending: string[]) => void = () => {},
): Promise<EngineCheck[]> {
  const { server, host } = config;
  const log = pino({ level: "silent" });
  const engine = server && (await makeEngine(server, host, log));
  const pending = new Set<string>();
  const timer = setInterval(() => onWait([...pending]), PROGRESS_EVERY_MS);
  /** Turns a part that fails or hangs into one failed check, so that the results of the other parts are still shown. */
  const runPart = async ([name, checks]: Part): Promise<EngineCheck[]> => {
    pending.add(name);
    try {
      return await withTimeout(checks, PART_TIMEOUT_MS, name);
    } catch (error) {
      return [toEngineCheck(FINISHES_IN_TIME, withSubject(name, causedBy(error, failing(getErrorMessage(error)))))];
    } finally {
      pending.delete(name);
    }
  };
  try {
    const coordinator = checkCoordinatorAccess(config);
    const surroundings = coordinator.then(async ({ view }) => {
      if (view && server && !server.watch_only) await announceToMembers(view);
      return view && buildSurroundings(view);
    });
    const parts: Part[] = [
      ["the coordinator", coordinator.then((result) => result.checks)],
      ["the other agents", coordinator.then((result) => checkPeers(result.view))],
    ];
    if (engine) parts.push(["the servers", engine.check(surroundings)]);
    if (server) parts.push(["the lease firewall", evaluateRequirements([FIREWALL], config, failing)]);
    if (server?.backup_tool !== undefined) {
      const opened = Backups.open(server, host, log);
      parts.push(["the backups", opened.then((backups) => backups.check())]);
    }
    parts.push(
      ["the connector's certificate", evaluateRequirements(CONNECTOR_TLS, config, failing)],
      ["the hook", evaluateRequirements([HOOK], config)],
    );
    const found = await Promise.all(parts.map((each) => runPart(each)));
    return [...(await evaluateRequirements(LOCAL_REQUIREMENTS, config, failing)), ...found.flat()];
  } finally {
    clearInterval(timer);
    await engine?.close();
  }
}

/**
 * Lists the other members, which the engine's check needs because this server may become their primary or their
 * replica.
 */
function buildSurroundings({ host, durability, members }: HostView): ClusterContext {
  const others = members.filter(({ member }) => member !== host);
  return { durability, others: others.map(({ member: name, role, server }) => ({ name, role, server })) };
}

const LEVELS = [
  { level: "fail", label: "FAIL", count: "FAIL (stops a failover, or the agent)" },
  { level: "warning", label: "WARN", count: "WARN (hurts one)" },
  { level: "ok", label: "ok  ", count: "ok" },
] as const;

export function formatChecks(checks: readonly EngineCheck[]): string {
  const lines: string[] = [];
  const counts: string[] = [];
  for (const { level, label, count } of LEVELS) {
    const atLevel = checks.filter((check) => check.level === level);
    lines.push(...atLevel.flatMap((check) => formatCheck(label, check)));
    if (atLevel.length > 0) counts.push(`${atLevel.length} ${count}`);
  }
  return `${[...lines, "", counts.join(", ")].join("\n")}\n`;
}

/** The remedy gets a line of its own, so that it can be copied. */
function formatCheck(label: string, { name, found, remedy }: EngineCheck): string[] {
  return [`${label}  ${name}: ${found}`, ...(remedy === undefined ? [] : [`      -> ${remedy}`])];
}
