import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { computeTimingChange, TIMING_NAMES } from "#shared/domain/timing.ts";
import { DAY_MS } from "#shared/domain/tolerance.ts";
import { failure, usageFailure } from "../failure.ts";
import { EXPIRES, printJoinHint, JOIN, prepareJoinLines } from "../join.ts";
import { withProgress } from "../progress.ts";
import { renderCreated } from "../render/lists.ts";
import type { CreateRequest } from "../client.ts";
import { getClient, writeJson } from "../session.ts";
import { COMMAND_DEFAULTS, formatUsage, type CommandCall, type CommandSpec } from "./command.ts";
import { parseLocation, LOCATIONS } from "./location.ts";
import { optionText, parseName, parseNames, parseTiming } from "./operands.ts";

/** The settings that `validate --production` asks for. */
const PRODUCTION_SETTINGS = { autoRebuild: true, verifyBackupEveryMs: 7 * DAY_MS };

/** Creates a dataservice. */
export const CREATE: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "create",
  operands: "NAME",
  summary: "create a dataservice and show its agents' tokens, once",
  details: [
    "The primary is the member that is writable now, or that becomes the first primary.",
    "Nothing is touched until the agent of every member has reported.",
    "Commits wait for a replica once one has caught up: `help set durability` explains the default.",
    "With --watch nothing is touched until `adopt`: Interrex runs beside your present manager, shows what it sees, and",
    "records what it would have done (`events --kind watch`).",
  ],
  example: "create alpha --members db1,db2,db3 --primary db1 --routers app1 --join",
  options: [
    { flags: "--members <names>", summary: "the hosts with a database server, comma-separated", isRequired: true },
    { flags: "--primary <name>", summary: "the first primary; needed unless --watch is given" },
    { flags: "--watch", summary: "only watch the servers, and change nothing in them until `adopt`" },
    { flags: "--routers <names>", summary: "hosts that carry only a connector, comma-separated" },
    {
      flags: "--sync <k>",
      summary: "how many replicas must acknowledge every commit, instead of the default durability",
    },
    {
      flags: "--loss <word>",
      summary: "when fewer are left: block (writes wait) or degrade (they continue on the primary alone)",
    },
    { flags: "--async", summary: "let no commit wait for a replica, so that a failover can lose the newest ones" },
    {
      flags: "--timing <name>",
      summary: `as \`set timing\`: ${TIMING_NAMES.join(", ")}; Cloudflare's free plan needs economy`,
    },
    {
      flags: "--production",
      summary: "set auto_rebuild and verify_backup_every 7d",
    },
    { flags: "--auto-rejoin", summary: "in AUTOMATIC, recover failed members without an operator: `help settings`" },
    {
      flags: "--location <place>",
      summary: `on Cloudflare, near which place the coordinator runs: ${LOCATIONS.join(", ")}`,
    },
    { flags: "--restored", summary: "its members were bootstrapped before, and their coordinator's storage is lost" },
    { ...JOIN, summary: "print a row `HOST LINE` for each host: its join line, for `rex agent setup --join`" },
    EXPIRES,
  ],
  run: async (call, session) => {
    const request = { ...parseCreate(call), ...parseLocation(call, session) };
    const joiner = await prepareJoinLines(call, session);
    const created = await withProgress(session, `creating ${request.name}`, getClient(session).create(request));
    const tokens = await Promise.all(
      created.tokens.map(async (each) => ({ ...each, join: await joiner?.({ ...each, dataservice: created.name }) })),
    );
    if (session.json) return writeJson(session, { ...created, tokens });
    if (joiner) session.screen.note(`DataService '${created.name}' created\n`);
    session.screen.write(
      joiner ? tokens.map(({ host, join }) => `${host} ${join}\n`).join("") : renderCreated(created),
    );
    printJoinHint(session, joiner !== null);
  },
};

function parseCreate(call: CommandCall): CreateRequest {
  const [name, ...extra] = call.operands;
  const [members, primary] = [optionText(call, "members"), optionText(call, "primary")?.toLowerCase()];
  const watch = call.options["watch"] === true;
  if (name === undefined || extra.length > 0 || members === undefined || (primary === undefined && !watch)) {
    throw usageFailure("create wants one name, --members and --primary (or --watch)", formatUsage(CREATE));
  }
  const timing = parseTiming(call);
  const settings = {
    ...(timing && computeTimingChange(timing, DEFAULT_SETTINGS)),
    ...(call.options["production"] === true && PRODUCTION_SETTINGS),
  };
  const names = parseNames(members, "a name in --members");
  if (primary !== undefined && !names.includes(primary))
    throw failure("usage", `--primary is '${primary}'`, `give one of the members: ${names.join(", ")}`);
  return {
    name: parseName(name, "the dataservice"),
    members: names.map((member) => ({ name: member })),
    ...(primary !== undefined && { primary }),
    ...(watch && { watch }),
    routers: parseNames(optionText(call, "routers"), "a name in --routers"),
    ...parseDurability(call, names.length - 1),
    ...(Object.keys(settings).length > 0 && { settings }),
    ...(call.options["restored"] === true ? { restored: true } : {}),
    ...(call.options["autoRejoin"] === true ? { autoRejoin: true } : {}),
  };
}

/** Invalid values are rejected before any request is sent. */
function parseDurability(call: CommandCall, replicas: number): Pick<CreateRequest, "durability" | "sync"> {
  const [isProduction, given] = [call.options["production"] === true, optionText(call, "loss")];
  if (isProduction && replicas === 0)
    throw failure("usage", "--production needs a replica", "give two or more --members");
  const text = optionText(call, "sync") ?? (isProduction && given !== undefined ? "1" : undefined);
  if (call.options["async"] === true) {
    if (text === undefined && given === undefined) return { durability: "async" };
    throw failure("usage", "--async contradicts --sync and --loss", "give one or the other");
  }
  if (text === undefined) {
    // It is named, so that a coordinator that is too old refuses, instead of creating an asynchronous dataservice.
    if (given === undefined) return { durability: "default" };
    throw failure("usage", "--loss needs --sync", "give --sync K as well, or leave it out");
  }
  const k = Number(text);
  if (!/^[0-9]+$/.test(text) || k < 1 || k > replicas) {
    throw failure("usage", `--sync is '${text}'`, `give a whole number, 1 to ${replicas}: the number of replicas`);
  }
  const onLoss = given?.toLowerCase() ?? "block";
  if (onLoss !== "block" && onLoss !== "degrade") {
    throw failure("usage", `--loss is '${onLoss}'`, "give block or degrade");
  }
  return { durability: "sync", sync: { k, onLoss } };
}
