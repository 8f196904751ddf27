/** `diag`: writes one file with the diagnostics that somebody needs to help with a problem. */
import { existsSync, rmSync, writeFileSync } from "node:fs";
import { hostname } from "node:os";
import { resolve } from "node:path";
import type { DiagRequest } from "#shared/domain/diag.ts";
import packageJson from "../../package.json" with { type: "json" };
import type { Client } from "../client.ts";
import { Failure, failure, usageFailure } from "../failure.ts";
import { withProgress } from "../progress.ts";
import { getClient, findOnlyService, type Session, writeJson } from "../session.ts";
import { COMMAND_DEFAULTS, formatUsage, type CommandSpec } from "./command.ts";
import { optionText } from "./operands.ts";
import { loadDiag } from "./process.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

const LAST_EVENTS = 1_000;
const LAST_OPERATIONS = 20;

/** The requests that follow the status request. A viewer's token is enough for all of them. */
const REQUESTS: Record<string, (client: Client, service: string) => Promise<unknown>> = {
  validate: (client, service) => client.readiness(service),
  settings: (client, service) => client.settings(service),
  hosts: (client, service) => client.hosts(service),
  config: (client, service) => client.config(service),
  differences: (client, service) => client.differences(service),
  backups: (client, service) => client.backupList(service),
  operations: async (client, service) => (await client.operations(service)).slice(0, LAST_OPERATIONS),
  events: async (client, service) => {
    const { events, last } = await client.events(service, 0);
    return events.at(-1)?.id === last ? events : (await client.events(service, Math.max(0, last - LAST_EVENTS))).events;
  },
};

export const DIAG: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "diag",
  operands: "[FILE]",
  summary: "write one file of diagnostics, to send when you ask for help",
  details: [
    "It holds the status, events, settings and checks from the coordinator, and this host's versions, configuration and the ends",
    "of its logs. Run it as root on the coordinator's host and on each member concerned. It changes nothing, works without",
    "the coordinator too, and says what it could not collect. FILE must not exist yet; - is standard output.",
    "",
    "No secret and no row of a table is in it: of each message it keeps only the program's own words, and puts ? for the rest.",
  ],
  example: "rex diag",
  options: [
    { flags: "--agent-config <file>", summary: "the agent's configuration, if it is not /etc/interrex/agent.toml" },
    { flags: "--agent-log <file>", summary: "the agent's log, if it is not in the journal" },
    { flags: "--coordinator-log <file>", summary: "the coordinator's log, if it is not in the journal" },
  ],
  availability: "command-line",
  run: async (call, session) => {
    const time = new Date().toISOString();
    const [typed = `interrex-diag-${hostname()}-${time.replaceAll(/[-:]|\.\d+/g, "")}.json`, extra] = call.operands;
    if (extra !== undefined)
      throw usageFailure(`'${extra}' is not understood after 'diag ${typed}'`, formatUsage(DIAG));
    if (typed !== "-" && existsSync(typed)) throw failure("usage", `${typed} exists`, "name another file");
    const [agentConfig, agentLog, coordinatorLog] = ["agentConfig", "agentLog", "coordinatorLog"].map((option) => {
      const path = optionText(call, option);
      return path && resolve(path);
    });
    const collected = await withProgress(session, "asking the coordinator", collectFromCoordinator(session));
    const diagnose = await loadDiag();
    const input = { ...collected, agentConfig, agentLog, coordinatorLog };
    const { parts, missing } = await withProgress(session, "reading this host", diagnose(input));
    if (session.signal.aborted) throw failure("interrupted", "no file was written", "");
    const text = `${JSON.stringify({ time, version: packageJson.version, missing, ...parts }, null, 1)}\n`;
    const file = resolve(typed);
    if (typed === "-") session.screen.write(text);
    else writeNew(file, text);
    if (session.json) return typed === "-" ? 0 : writeJson(session, { file, missing });
    for (const { part, why } of missing) session.screen.note(`not collected: ${sanitize(`${part}: ${why}`)}\n`);
    if (typed !== "-") session.screen.write(`WROTE ${sanitize(file)}\nIt names your hosts, addresses and accounts.\n`);
  },
};

async function collectFromCoordinator(session: Session): Promise<Pick<DiagRequest, "answers" | "missing" | "names">> {
  const collected: Pick<DiagRequest, "answers" | "missing" | "names"> = { answers: {}, missing: [], names: [] };
  const recordMissing = (part: string) => (error: unknown) => {
    if (!(error instanceof Failure) || session.signal.aborted) throw error;
    const { code, detail, remedy } = error.parts;
    collected.missing.push({ part, code, why: [detail, remedy].filter(Boolean).join(": ") });
  };
  try {
    const { url, otherUrls = [], service: named } = session.settings();
    collected.names = [url ?? [], otherUrls].flat().map((each) => each.hostname);
    const [client, service] = [getClient(session), named ?? (url === null ? "" : await findOnlyService(session))];
    collected.answers["status"] = await client.status(service);
    const requests = Object.entries(REQUESTS);
    const responses = await Promise.all(
      requests.map(([part, request]) => request(client, service).catch(recordMissing(part))),
    );
    for (const [index, [part]] of requests.entries()) collected.answers[part] = responses[index];
  } catch (error) {
    recordMissing(["status", ...Object.keys(REQUESTS)].join(", "))(error);
  }
  return collected;
}

function writeNew(file: string, text: string): void {
  try {
    writeFileSync(file, text, { flag: "wx", mode: 0o600 });
  } catch (error) {
    const { code, syscall } = error as NodeJS.ErrnoException;
    if (syscall !== "open") rmSync(file, { force: true });
    throw failure("usage", `${file} cannot be written (${code})`, "name another file, or - for standard output");
  }
}
