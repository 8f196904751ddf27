import { formatSeconds } from "#shared/domain/durations.ts";
import type { SettingsChange, CommandRequest } from "#shared/protocol/api.ts";
import { SETTING_KEYS, SETTINGS, type Settings, toSettingName } from "#shared/domain/settings.ts";
import {
  computeTimingChange,
  lostHostWaitMs,
  TIMING_NAMES,
  type TimingName,
  TIMINGS,
  toleranceMs,
} from "#shared/domain/timing.ts";
import { parseBoolean, type Value } from "#shared/domain/values.ts";
import { Failure, failure, usageFailure } from "../failure.ts";
import { submitAndFollow } from "../submit.ts";
import { withProgress } from "../progress.ts";
import { formatTable } from "../render/columns.ts";
import { getClient, requireService, writeJson, type Session } from "../session.ts";
import { COMMAND_DEFAULTS, formatUsage, type CommandCall, type CommandSpec } from "./command.ts";
import { findClosestMatch, parseValue, parsePairs } from "./operands.ts";
import { formatSettingValue, toConsoleNames } from "../render/settings.ts";

const POLICIES = ["automatic", "manual", "maintenance"] as const;
const BOOLEANS = ["true", "false"] as const;
const DURABILITIES = ["default", "async", "sync"] as const;
const LOSS_MODES = ["block", "degrade"] as const;
const TYPED_NAMES = SETTING_KEYS.map(toSettingName);
const UNITS = "Values can have units (5s, 2min, 10MB); yes and on mean true; NAME=VALUE works too.";

/** The subcommands of `set` that are not settings, each with its own help. */
const SUBCOMMANDS = {
  policy: {
    operands: `policy {${POLICIES.join("|")}}`,
    summary: "set what the coordinator does automatically after a failure",
    details: [
      "automatic    failures are detected, fenced and repaired",
      "manual       failures are detected and fenced; you run `failover` and `recover`",
      "maintenance  failures are shown and nothing is done: use it while you work on the hosts",
    ],
    example: "set policy maintenance",
  },
  durability: {
    operands: `durability {default | async | sync [K] [${LOSS_MODES.join("|")}]}`,
    summary: "set whether commits wait for replicas",
    details: [
      "default      one replica acknowledges every commit; without any, a pair's commits continue, and from three members on they wait",
      "sync K       K replicas (1) acknowledge every commit; with fewer left commits wait (block) or continue (degrade)",
      "async        no commit waits for a replica: a failover can lose the newest ones",
      "Durability is changed step by step while clients continue; it is guaranteed when the transcript says so, not before.",
    ],
    example: "set durability default",
  },
  timing: {
    operands: `timing {${TIMING_NAMES.join("|")}}`,
    summary: "choose a tested set of timeouts",
    details: [
      "timing       how long a host may be silent without harm, and how long a lost one is waited for; `settings` advises",
      ...formatTable(
        TIMING_NAMES.map((name) => [name, describeTiming(name)]),
        { indent: "  ", minWidths: [9] },
      ),
      "economy polls rarely, to fit Cloudflare's free plan.",
      "Under fast and medium, a synchronous failover can leave reads through the writers' port stale.",
    ],
    example: "set timing fast",
  },
  force: {
    operands: "force {true|false}",
    summary: "set this session's force",
    details: [
      "Force overrides guards, as long as this session lasts: `help failover` and `help datasource` tell which.",
      "Every command that changes something is expert-level meanwhile.",
    ],
    example: "set force true",
  },
};
const SUBCOMMAND_NAMES: ReadonlySet<string> = new Set(Object.keys(SUBCOMMANDS));

/**
 * Sets the dataservice's policy, durability, timing or a setting. `set force` instead decides whether this session's
 * commands are forced.
 */
export const SET: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "set",
  operands: `{${SUBCOMMANDS.policy.operands} | ${SUBCOMMANDS.durability.operands} | ${SUBCOMMANDS.timing.operands} | NAME VALUE ... | ${SUBCOMMANDS.force.operands}}`,
  summary: "set the dataservice's policy, durability, timing or a setting, or this session's force",
  details: [
    ...SUBCOMMANDS.policy.details,
    ...SUBCOMMANDS.durability.details,
    ...SUBCOMMANDS.timing.details,
    "NAME VALUE   a setting: `settings` shows which there are, and what each is for. Several are changed together, also after the durability",
    UNITS,
    ...SUBCOMMANDS.force.details,
  ],
  findSubcommand: (what) =>
    SUBCOMMAND_NAMES.has(what) ? SUBCOMMANDS[what as keyof typeof SUBCOMMANDS] : settingHelp(what),
  example: "set policy maintenance",
  complete: ([what, value, ...rest]) => {
    if (what === undefined) return ["policy", "durability", "timing", "force", ...TYPED_NAMES];
    if (what === "durability" && value === "sync" && !rest.some((word) => isOneOf(LOSS_MODES, word))) return LOSS_MODES;
    if (value !== undefined) return [];
    if (what === "policy" || what === "durability") return what === "policy" ? POLICIES : DURABILITIES;
    if (what === "timing") return TIMING_NAMES;
    const key = findSettingKey(what);
    return what === "force" || (key && SETTINGS[key].type === "boolean")
      ? BOOLEANS
      : ((key && SETTINGS[key].choices) ?? []);
  },
  run: async (call, session) => {
    const setting = parseSetting(call);
    if (setting.what === "force") return setForce(session, setting.value);
    if (setting.what === "timing") return setTiming(session, setting.value);
    if (setting.what === "settings") return changeSettings(session, setting.value);
    if (setting.what === "durability") return setDurability(session, setting.value, setting.settings);
    const policy = setting.value;
    await submitAndFollow(session, { label: "set policy", command: { command: "set-policy", policy } });
    if (!session.json) session.screen.write(`policy mode is now ${policy.toUpperCase()}\n`);
  },
};

type DurabilityRequest = Extract<CommandRequest, { command: "set-durability" }>;

type SetRequest =
  | { what: "policy"; value: (typeof POLICIES)[number] }
  | { what: "durability"; value: DurabilityRequest; settings: SettingsChange | null }
  | { what: "settings"; value: SettingsChange }
  | { what: "timing"; value: TimingName }
  | { what: "force"; value: boolean };

function parseSetting({ operands }: CommandCall): SetRequest {
  const [what = "", ...args] = operands.flatMap((word) => word.toLowerCase().split("=")).filter(Boolean);
  const word = args.length === 1 ? args[0] : undefined;
  const policy = POLICIES.find((each) => each === word);
  if (what === "policy" && policy) return { what, value: policy };
  if (what === "timing" && isOneOf(TIMING_NAMES, word)) return { what, value: word };
  const isForced = what === "force" ? parseBoolean(word ?? "") : null;
  if (isForced !== null) return { what: "force", value: isForced };
  const parseChange = (given: readonly string[]): SettingsChange => {
    const pairs = parsePairs(given);
    if (!pairs?.length) throw usageFailure(`'${["set", ...operands].join(" ")}' is not understood`, formatUsage(SET));
    return Object.fromEntries(pairs.map(([name, text]) => parseSettingValue(name, text)));
  };
  const end = [...args, ""].findIndex(
    (each) => !/^\d+$/.test(each) && !isOneOf([...DURABILITIES, ...LOSS_MODES], each),
  );
  const durability = what === "durability" ? parseDurability(args.slice(0, end)) : null;
  if (durability === null) return { what: "settings", value: parseChange(SUBCOMMAND_NAMES.has(what) ? [] : operands) };
  return { what: "durability", value: durability, settings: end < args.length ? parseChange(args.slice(end)) : null };
}

function describeTiming(name: TimingName): string {
  const [tolerated, waited] = [toleranceMs, lostHostWaitMs].map((computeMs) => {
    const [async, sync] = (["async", "sync"] as const).map((durability) =>
      formatSeconds(computeMs(TIMINGS[name], durability)),
    );
    return async === sync ? async : `${async} (sync: ${sync})`;
  });
  return `tolerates ${tolerated}, waits up to ${waited}`;
}

async function setDurability(
  session: Session,
  command: DurabilityRequest,
  change: SettingsChange | null,
): Promise<void> {
  // The settings are changed before the durability, so that an invalid value changes nothing.
  if (change) await changeSettings(session, change, { isQuiet: session.json });
  await submitAndFollow(session, { label: "set durability", command });
}

async function setTiming(session: Session, name: TimingName): Promise<void> {
  const request = getClient(session).settings(requireService(session));
  await changeSettings(
    session,
    computeTimingChange(name, await withProgress(session, "asking the coordinator", request)),
  );
  if (session.json) return;
  const lines = [
    `The timing ${name} ${describeTiming(name)} for a lost host.`,
    `An asynchronous primary that is cut off can lose ${formatSeconds(TIMINGS[name].ttlMs)} of commits.`,
    "`settings` compares the timing with the silences of these hosts.",
  ];
  session.screen.note(`${lines.join("\n")}\n`);
}

function settingHelp(name: string): typeof SUBCOMMANDS.policy | null {
  const key = findSettingKey(name) ?? findSettingKey(`${name}_ms`) ?? findSettingKey(`${name}_bytes`);
  if (key === null) return null;
  const { type, choices, meaning, default: usual } = SETTINGS[key];
  const values = type === "boolean" ? BOOLEANS : choices;
  const hasUnits = type === "duration" || type === "size";
  return {
    operands: `${toSettingName(key)} ${values ? `{${values.join("|")}}` : "VALUE"}`,
    summary: meaning,
    details: [`The default is ${String(usual)}. \`settings\` shows the value in force.`, ...(hasUnits ? [UNITS] : [])],
    example: "",
  };
}

/** Finds the setting that is written as `auto_rejoin`, `autoRejoin` or `AUTO-REJOIN`. Returns null if there is none. */
function findSettingKey(name: string): keyof Settings | null {
  return SETTING_KEYS.find((key) => key.toLowerCase() === name.toLowerCase().replaceAll(/[_-]/g, "")) ?? null;
}

function parseSettingValue(name: string, text: string): [keyof Settings, Value] {
  // The suffix `_ms` or `_bytes` may be left out only if the value is unambiguous: `ttl 5s` and `ttl 0` are, `ttl 5` is
  // not.
  const key =
    findSettingKey(name) ??
    (/\d ?[a-z]+$|^0$/i.test(text) ? (findSettingKey(`${name}_ms`) ?? findSettingKey(`${name}_bytes`)) : null);
  const choices = key && SETTINGS[key].choices;
  if (choices) {
    if (choices.includes(text.toLowerCase())) return [key, text.toLowerCase()];
    throw failure("usage", `${toSettingName(key)} is '${text}'`, `give one of ${choices.join(", ")}`);
  }
  if (key !== null) return [key, parseValue(SETTINGS[key].type, text, toSettingName(key))];
  const duration = findSettingKey(`${name}_ms`);
  if (duration !== null)
    throw failure(
      "usage",
      `${name} is '${text}', without a unit`,
      `give a time such as 5s, 2min or 7d; or did you mean '${toSettingName(duration)}'?`,
    );
  const closest =
    findClosestMatch(name.toLowerCase(), [...TYPED_NAMES, ...SUBCOMMAND_NAMES]) ??
    findClosestMatch(`${name.toLowerCase()}_ms`, TYPED_NAMES);
  const suggestion = closest === null ? "" : `did you mean '${closest}'? `;
  throw failure("usage", `there is no setting '${name}'`, `${suggestion}\`settings\` shows them all`);
}

async function changeSettings(session: Session, change: SettingsChange, { isQuiet = false } = {}): Promise<void> {
  const keys = Object.keys(change) as (keyof SettingsChange)[];
  const request = getClient(session).changeSettings(requireService(session), change);
  const settings = await withProgress(
    session,
    `setting ${keys.map(toSettingName).join(", ")}`,
    withConsoleNames(request),
  );
  if (isQuiet) return;
  if (session.json) return writeJson(session, settings);
  session.screen.write(
    keys.map((key) => `${toSettingName(key)} is now ${formatSettingValue(key, settings[key])}\n`).join(""),
  );
}

/** Rewrites the setting names in an error from the API's spelling (`ttlMs`) to the console's (`ttl_ms`). */
async function withConsoleNames<T>(request: Promise<T>): Promise<T> {
  try {
    return await request;
  } catch (error) {
    if (!(error instanceof Failure) || error.parts.code !== "invalid-settings") throw error;
    throw new Failure({ ...error.parts, detail: toConsoleNames(error.parts.detail) });
  }
}

/** Parses `default`, `async` or `sync [K] [block|degrade]`. Returns null for anything else. */
function parseDurability([durability, ...rest]: readonly string[]): DurabilityRequest | null {
  const command = "set-durability";
  if ((durability === "async" || durability === "default") && rest.length === 0) return { command, durability };
  if (durability !== "sync") return null;
  const [k, loss, ...extra] = /^[0-9]+$/.test(rest[0] ?? "") ? rest : ["1", ...rest];
  const onLoss = LOSS_MODES.find((each) => each === (loss ?? "block"));
  const count = Number(k);
  if (extra.length > 0 || onLoss === undefined || count < 1 || count > 14) return null;
  return { command, durability, sync: { k: count, onLoss } };
}

function isOneOf<T extends string>(words: readonly T[], word: string | undefined): word is T {
  return words.some((each) => each === word);
}

function setForce(session: Session, isForced: boolean): void {
  if (session.input === "command-line")
    throw failure("usage", "`set force` works only at the prompt and in scripts", "add --force to the command itself");
  session.state.isForced = isForced;
  if (session.json) writeJson(session, { force: isForced });
  else session.screen.write(`FORCE: ${isForced}\n`);
}
