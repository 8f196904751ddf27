/** `why` and `validate`: what a failover would do now, and what would stop or hurt it. */
import { PRODUCTION_TOPICS } from "#shared/domain/production.ts";
import { renderProduction } from "../render/production.ts";
import { certificateFinding, fetchFreshReadiness, plainHttpWarning } from "../readiness.ts";
import { failure, usageFailure } from "../failure.ts";
import { withProgress } from "../progress.ts";
import { renderOutlook, renderReadiness } from "../render/problems.ts";
import { renderOldCoordinator } from "../render/versions.ts";
import { fetchStatus } from "../status.ts";
import { getClient, requireService, writeJson } from "../session.ts";
import { COMMAND_DEFAULTS, formatUsage, type CommandCall, type CommandSpec } from "./command.ts";
import { expectNoOperands, optionText, parseName } from "./operands.ts";

/** Explains for each member what a failover would do with it. */
export const WHY: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "why",
  operands: "[MEMBER]",
  summary: "explain what a failover would do now with each member, or with one",
  details: ["The coordinator judges by the rules of a real failover. Nothing is changed."],
  example: "why db2",
  complete: (before, members) => (before.length === 0 ? members : []),
  run: async ({ operands }, session) => {
    const [typed, extra] = operands;
    if (extra !== undefined) throw usageFailure(`'${extra}' is not understood after 'why ${typed}'`, formatUsage(WHY));
    const name = typed === undefined ? null : parseName(typed, "the member");
    const request = getClient(session).readiness(requireService(session));
    const reported = await withProgress(session, "asking the coordinator", request);
    const {
      findings: _,
      ready: __,
      warnings: _warnings,
      checks: _checks,
      tolerance: _tolerance,
      ...outlook
    } = reported;
    const members = outlook.members.filter(({ member }) => name === null || member === name);
    if (name !== null && members.length === 0 && outlook.members.length > 0) {
      const known = outlook.members.map(({ member }) => member).join(", ");
      throw failure("usage", `'${name}' is not a member of '${outlook.dataservice}'`, `its members are ${known}`);
    }
    if (session.json) return writeJson(session, { ...outlook, members });
    session.screen.write(renderOutlook({ ...outlook, members }, session.screen.width()));
  },
};

/**
 * The name of the agents' check for the expiry of the coordinator's certificate. The agents' warnings are dropped if
 * the console reports that expiry itself.
 */
const CERTIFICATE_CHECK = "coordinator's certificate";

/** Lists everything that would stop or hurt a failover. Its exit status is 0 only if nothing would. */
export const VALIDATE: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "validate",
  summary: "list what would stop or hurt a failover now, each with its remedy",
  details: [
    "The exit status is 0 if nothing would, otherwise 1. A script stops there.",
    "Every agent first runs `rex agent --check` on its host. Its warnings are shown, and do not change the exit status.",
    "Nor does what it says of the timing: its tolerance, the members' longest silence, and which timing they can afford.",
    "Nor does, on Cloudflare, the forecast of a day's use, which says which plan the dataservice needs.",
    "With --production it is 0 only if the dataservice also has all of these. Each missing one is shown with its command:",
    `${PRODUCTION_TOPICS.join(", ")}.`,
  ],
  options: [
    { flags: "--cached", summary: "use the hosts' last checks, and ask for no new ones" },
    { flags: "--production", summary: "also list what the dataservice still lacks for production" },
    { flags: "--except <topics>", summary: "with --production: topics to skip, comma-separated" },
  ],
  example: "validate",
  run: async (call, session) => {
    expectNoOperands(call, VALIDATE);
    const excepted = parseExceptions(call);
    const [reported, certificate] = await Promise.all([
      call.options["cached"] === true
        ? withProgress(session, "asking the coordinator", getClient(session).readiness(requireService(session)))
        : fetchFreshReadiness(session),
      certificateFinding(session.settings(), session.signal),
    ]);
    const findings = certificate === null ? reported.findings : [...reported.findings, certificate];
    const warnings = (reported.warnings ?? []).filter(({ check }) => !certificate || check !== CERTIFICATE_CHECK);
    const httpWarning = plainHttpWarning(session.settings());
    if (httpWarning) warnings.push(httpWarning);
    const readiness = { ...reported, ready: findings.length === 0, findings, warnings };
    const items =
      call.options["production"] === true ? await getClient(session).production(requireService(session)) : null;
    const production = items?.map((item) => Object.assign(item, { isExcepted: excepted.includes(item.topic) }));
    const width = session.screen.width();
    if (session.json) writeJson(session, { ...readiness, production });
    else {
      session.screen.write(renderReadiness(readiness, width));
      if (production) session.screen.write(renderProduction(readiness, production, width));
      const status = readiness.ready ? null : await fetchStatus(session).catch(() => null);
      if (status) session.screen.note(renderOldCoordinator(status));
    }
    return readiness.ready && !production?.some(({ lacks, isExcepted }) => lacks !== null && !isExcepted) ? 0 : 1;
  },
};

function parseExceptions(call: CommandCall): string[] {
  const text = optionText(call, "except");
  if (text === undefined) return [];
  if (call.options["production"] !== true)
    throw failure("usage", "--except belongs to --production", "add --production");
  const topics =
    text
      .toLowerCase()
      .replaceAll("_", "-")
      .match(/[^\s,]+/g) ?? [];
  const unknown = topics.find((topic) => !PRODUCTION_TOPICS.some((known) => known === topic));
  if (unknown === undefined) return topics;
  throw failure("usage", `--except has '${unknown}'`, `give some of ${PRODUCTION_TOPICS.join(", ")}`);
}
