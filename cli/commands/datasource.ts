import { type CommandRow, type DatasourceCommand, OPERATOR_COMMANDS } from "#shared/domain/commands.ts";
import { failure, usageFailure } from "../failure.ts";
import { submitAndFollow, FORCE, parseForce } from "../submit.ts";
import { requireDatasource, fetchStatus, waitForStatus } from "../status.ts";
import { withProgress } from "../progress.ts";
import { writeJson, type Session } from "../session.ts";
import { COMMAND_DEFAULTS, formatUsage, type CommandCall, type CommandSpec, type OptionSpec } from "./command.ts";
import { parseStrict, STRICT, warnOfSessions } from "./drain.ts";
import { parseName } from "./operands.ts";
import { unsupportedCommandFailure } from "./unsupported.ts";
import { parseDuration } from "#shared/domain/values.ts";
import { DETACH, runJob } from "./jobs.ts";
import { LISTED_JOB_KINDS } from "#shared/domain/wire/limits.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

const ROWS = Object.entries<CommandRow>(OPERATOR_COMMANDS).filter(([name]) => name.startsWith("datasource-"));
const ACTIONS = new Map(ROWS.map(([name, row]) => [name.slice("datasource-".length), row]));

/** The subcommands that can follow the member's name. */
const SUBCOMMANDS: readonly string[] = [...ACTIONS.keys(), ...LISTED_JOB_KINDS, "drain", "connections"];
const LONG: OptionSpec = { flags: "-l, --long", summary: "`connections`: by connector" };
const IN_PLACE: OptionSpec = {
  flags: "--in-place",
  summary:
    "keep no copy of the old data, for a disk that has no room for one: `recover` rewinds PostgreSQL, and `provision` deletes the data first. Expert-level",
};

/** Changes the state of one datasource. */
export const DATASOURCE: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "datasource",
  operands: `MEMBER {${[...ACTIONS.keys()].join("|")} | backup | verify | drain [SECONDS] | connections} [from MEMBER]`,
  summary: "change the state of one datasource, rebuild its data, or restart its server",
  details: [
    ...[...ACTIONS].map(([name, { summary, isExpert }]) => `${name}  ${summary}${isExpert ? ". Expert-level" : ""}`),
    "backup  runs the backup tool that its agent.toml names",
    "verify  restores the newest backup in a scratch directory on its host, and reads every table",
    "drain  shuns a replica, and lets open sessions finish, for SECONDS at most",
    "connections  counts the sessions through connectors; with -l for each connector",
  ],
  example: "datasource db1 recover",
  options: [FORCE, IN_PLACE, LONG, DETACH, STRICT],
  complete: (before, members) => {
    if (before.length === 0 || (before.length === 3 && before[2] === "from")) return members;
    if (before.length === 1) return SUBCOMMANDS;
    return before.length === 2 && before[1] === "provision" ? ["from"] : [];
  },
  run: async (call, session) => {
    const [typed = "", word, ...rest] = call.operands;
    const isStrict = parseStrict(call);
    const job = LISTED_JOB_KINDS.find((kind) => kind === word);
    if (job && rest.length === 0) return runJob(call, session, job, { member: parseName(typed, "the member") });
    if (call.options["detach"] === true)
      throw usageFailure("--detach belongs to `datasource MEMBER backup` and `verify`", formatUsage(DATASOURCE));
    if (word === "connections" && rest.length === 0)
      return showConnections(session, parseName(typed, "the member"), call.options["long"] === true);
    if (word === "drain" && rest.length <= 1)
      return (await drain(session, parseName(typed, "the member"), rest[0])) > 0 && isStrict ? 1 : 0;
    const { member, action, row, from } = parseAction(call);
    const label = `datasource ${member} ${action}${from === undefined ? "" : ` from ${from}`}`;
    const isForceable = row.takes.includes("force");
    if (call.options["force"] === true && !isForceable)
      throw failure("usage", `there is nothing to force in '${label}'`, "leave --force out");
    const force = isForceable ? parseForce(call, session) : {};
    const inPlace = call.options["inPlace"] === true && { inPlace: true };
    if (inPlace && !row.takes.includes("inPlace"))
      throw usageFailure("--in-place belongs to `recover` and `provision`", formatUsage(DATASOURCE));
    const source = from === undefined ? {} : { from };
    await submitAndFollow(session, {
      label,
      command: { command: `datasource-${action}` as DatasourceCommand, member, ...source, ...force, ...inPlace },
    });
  },
};

/** Shuns a replica without closing its sessions, and waits for them to end. Returns how many remain open. */
async function drain(session: Session, member: string, seconds: string | undefined): Promise<number> {
  const drainMs = seconds === undefined ? null : parseDuration(seconds, 1_000);
  if (seconds !== undefined && drainMs === null)
    throw failure("usage", `the time is '${seconds}'`, "give seconds, or a time such as 2min");
  const label = `datasource ${member} drain`;
  await submitAndFollow(session, { label, command: { command: "datasource-shun", member, drainMs } });
  let active = 0;
  const isDrained = await waitForStatus(session, {
    what: "the last sessions",
    isDone: ({ datasources }) =>
      (active = datasources.find((each) => each.member === member)?.connections.active ?? 0) === 0,
    withinMs: drainMs ?? undefined,
  });
  const remaining = drainMs === null ? active : 0;
  if (session.json) return remaining;
  const done = isDrained ? "NO CONNECTIONS ARE LEFT ON" : "THE LAST CONNECTIONS ARE ENDED ON";
  const open = "CONNECTIONS ARE STILL OPEN, AND MAY END BY THEMSELVES, ON";
  session.screen.write(`${remaining === 0 ? done : open} '${member}'\n`);
  warnOfSessions(session, member, remaining);
  return remaining;
}

async function showConnections(session: Session, member: string, isLong: boolean): Promise<void> {
  const status = await withProgress(session, "asking the coordinator", fetchStatus(session));
  const datasource = requireDatasource(status, member);
  const connectors = status.routers.flatMap(({ name, pid, targets }) =>
    targets.filter((target) => target.member === member).map(({ active }) => ({ name: `${name}[${pid}]`, active })),
  );
  const { active } = datasource.connections;
  if (session.json) return writeJson(session, { member, active, connectors });
  const lines = isLong ? connectors.map((each) => `${sanitize(each.name)} (${each.active})\n`) : [];
  session.screen.write(`${active}\n${lines.join("")}`);
}

function parseAction({ operands }: CommandCall): { member: string; action: string; row: CommandRow; from?: string } {
  const [member, action, ...extra] = operands;
  if (member === undefined || action === undefined)
    throw usageFailure("datasource wants a member and what to do with it", formatUsage(DATASOURCE));
  const row = ACTIONS.get(action);
  if (!row) {
    const message = `'${action}' is not understood after 'datasource ${member}'`;
    throw unsupportedCommandFailure(`datasource ${action}`) ?? usageFailure(message, formatUsage(DATASOURCE));
  }
  const [word, source, ...more] = extra;
  if (row.takes.includes("from") && word === "from" && source !== undefined && more.length === 0)
    return { member: parseName(member, "the member"), action, row, from: parseName(source, "the member to copy") };
  if (extra.length > 0)
    throw usageFailure(
      `'${extra[0]}' is not understood after 'datasource ${member} ${action}'`,
      formatUsage(DATASOURCE),
    );
  return { member: parseName(member, "the member"), action, row };
}
