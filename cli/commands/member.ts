import type { MemberChange } from "#shared/protocol/hosts.ts";
import { failure, usageFailure } from "../failure.ts";
import { EXPIRES, JOIN, prepareJoinLines, showAgentToken } from "../join.ts";
import { withProgress } from "../progress.ts";
import { renderConfiguration, renderHostAdded } from "../render/lists.ts";
import { FORCE, parseForce } from "../submit.ts";
import { getClient, requireService, writeJson, type Session } from "../session.ts";
import { COMMAND_DEFAULTS, formatUsage, type CommandCall, type CommandSpec } from "./command.ts";
import { optionText, parseValue, parseName, parsePairs } from "./operands.ts";
import { setSite, SITE_OPTION, siteOption } from "./site.ts";

const MAX_PRIORITY = 1_000;
const SETTABLE = ["priority", "never-primary", "site"] as const;

/** Lists, adds, removes, replaces and configures the members of a running dataservice. */
export const MEMBER: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "member",
  operands: "{ls | add NAME | remove NAME | replace NAME | set NAME {priority N | never-primary {on|off} | site SITE}}",
  summary: "add, remove and replace members while the dataservice runs, and say which may become the primary",
  details: [
    "`add` writes the token of the new host's agent to standard output, only once. With --join it writes a line for",
    "`rex agent setup --join` there, which copies the primary. After a setup with the token, `datasource NAME provision` does that.",
    "`remove` removes a replica; for the primary, run `switch` first. Run `rex agent remove` on its host afterwards.",
    "`replace` gives the name of a lost member or router to a new host, and writes its join line. Its old tokens are revoked.",
    "Of equally advanced candidates the one with the highest priority is elected (0 to 1000, default 100).",
    "A member that is never-primary replicates and can be read from, and is never elected.",
  ],
  example: "member add db4 --priority 50",
  options: [
    { flags: "--priority <n>", summary: "with `add`: its priority" },
    { flags: "--never-primary", summary: "with `add`: it is never to be the primary" },
    SITE_OPTION,
    { ...JOIN, summary: `with \`add\`: ${JOIN.summary}` },
    EXPIRES,
    FORCE,
  ],
  complete: (before, members) => {
    const [action, , setting] = before;
    if (action === undefined) return ["ls", "add", "remove", "replace", "set"];
    if (action === "add" || action === "ls") return [];
    if (before.length === 1) return members;
    if (action !== "set") return [];
    if (before.length === 2) return SETTABLE;
    return setting === "never-primary" && before.length === 3 ? ["on", "off"] : [];
  },
  run: (call, session) => {
    const [action, name, ...more] = call.operands;
    if (
      action !== "add" &&
      Object.keys(call.options).some((option) => option === "priority" || option === "neverPrimary")
    ) {
      throw usageFailure("--priority and --never-primary belong to `member add`", formatUsage(MEMBER));
    }
    if (action !== "add" && action !== "replace" && call.options["join"])
      throw usageFailure("--join belongs to `member add`", formatUsage(MEMBER));
    if (action !== "add" && action !== "replace" && call.options["expires"])
      throw usageFailure("--expires belongs to `member add` and `member replace`", formatUsage(MEMBER));
    if (action !== "add" && call.options["site"])
      throw usageFailure("--site belongs to `member add`", formatUsage(MEMBER));
    if (action === "ls" && name === undefined) return list(session);
    if (action === "add" && name !== undefined && more.length === 0)
      return add(session, call, parseName(name, "the member"));
    if (action === "remove" && name !== undefined && more.length === 0)
      return remove(session, parseName(name, "the member"), parseForce(call, session).force === true);
    if (action === "replace" && name !== undefined && more.length === 0)
      return replace(session, call, parseName(name, "the member"));
    const [pair, ...others] = parsePairs(more) ?? [];
    if (action === "set" && name !== undefined && pair && others.length === 0) {
      if (pair[0].toLowerCase() === "site") return setSite(session, pair[1], [name]);
      return change(session, parseName(name, "the member"), parseChange(pair));
    }
    throw usageFailure(`'${["member", ...call.operands].join(" ")}' is not understood`, formatUsage(MEMBER));
  },
};

function parseChange([name, value]: [string, string]): MemberChange {
  const setting = name.toLowerCase().replace("_", "-");
  if (setting === "priority") return { priority: parsePriority(value) };
  if (setting !== "never-primary") {
    throw failure("usage", `'${setting}' is not a setting of a member`, `give one of ${SETTABLE.join(", ")}`);
  }
  return { neverPrimary: parseValue("boolean", value, "never-primary") };
}

function parsePriority(text: string): number {
  const priority = parseValue("count", text, "the priority");
  if (priority > MAX_PRIORITY) throw failure("usage", `the priority is '${text}'`, `give 0 to ${MAX_PRIORITY}`);
  return priority;
}

async function list(session: Session): Promise<void> {
  const { members } = await withProgress(
    session,
    "asking the coordinator",
    getClient(session).hosts(requireService(session)),
  );
  if (session.json) return writeJson(session, { members });
  session.screen.write(members.map((member) => `${renderConfiguration(member)}\n`).join(""));
}

async function add(session: Session, call: CommandCall, name: string): Promise<void> {
  const priority = optionText(call, "priority");
  const member = {
    name,
    neverPrimary: call.options["neverPrimary"] === true,
    ...siteOption(call),
    ...(priority === undefined ? {} : { priority: parsePriority(priority) }),
  };
  const dataservice = requireService(session);
  const joiner = await prepareJoinLines(call, session);
  const added = await withProgress(session, `adding ${name}`, getClient(session).addMember(dataservice, member));
  const join = await joiner?.({ dataservice, host: name, token: added.token });
  showAgentToken(session, added, { join, remark: renderHostAdded(name) });
}

async function replace(session: Session, call: CommandCall, name: string): Promise<void> {
  const dataservice = requireService(session);
  const joiner = await prepareJoinLines({ ...call, options: { ...call.options, join: true } }, session);
  const request = getClient(session).replaceMember(dataservice, name, parseForce(call, session).force === true);
  const replaced = await withProgress(session, `replacing ${name}`, request);
  const join = await joiner?.({ dataservice, host: name, token: replaced.token });
  const remark = `The old host of ${name} is shut out. The join line of the new host is shown this once:\n`;
  showAgentToken(session, replaced, { join, remark });
}

async function remove(session: Session, name: string, isForced: boolean): Promise<void> {
  await withProgress(
    session,
    `removing ${name}`,
    getClient(session).removeMember(requireService(session), name, isForced),
  );
  if (session.json) return writeJson(session, { removed: name });
  session.screen.write(
    `Member ${name} removed. Its server stays read-only: \`rex agent remove\` on its host releases it\n`,
  );
}

async function change(session: Session, name: string, to: MemberChange): Promise<void> {
  const request = getClient(session).changeMember(requireService(session), name, to);
  const changed = await withProgress(session, `changing ${name}`, request);
  if (session.json) return writeJson(session, changed);
  session.screen.write(`${renderConfiguration(changed)}\n`);
}
