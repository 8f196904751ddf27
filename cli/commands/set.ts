import { formatSeconds } from "#shared/domain/durations.ts";
import type { SettingsChange } from "#shared/protocol/api.ts";
import { SETTING_KEYS, SETTINGS, type Settings, typedName } from "#shared/domain/settings.ts";
import {
  changeToTiming,
  lostHostMs,
  TIMING_NAMES,
  type TimingName,
  TIMINGS,
  toleranceMs,
} from "#shared/domain/timing.ts";
import { parseBoolean, type Value } from "#shared/domain/values.ts";
import { Failure, failure, usageFailure } from "../failure.ts";
import type { CommandRequest } from "../client.ts";
import { carryOut } from "../order.ts";
import { withProgress } from "../progress.ts";
import { formatTable } from "../render/columns.ts";
import { clientOf, serviceOf, writeJson, type Session } from "../session.ts";
import { ORDINARY, usageOf, type Call, type CommandSpec } from "./command.ts";
import { nearest, parseValue, parsePairs } from "./operands.ts";
import { valueText, withTypedNames } from "../render/settings.ts";

const POLICIES = ["automatic", "manual", "maintenance"] as const;
const TRUTHS = ["true", "false"] as const;
const DURABILITIES = ["async", "sync"] as const;
const LOSSES = ["block", "degrade"] as const;
const TYPED_NAMES = SETTING_KEYS.map(typedName);
const UNITS = "Values can have units (5s, 2min, 10MB); yes and on mean true; NAME=VALUE works too.";

/** The subcommands of `set` that are not settings, each with its own help. */
const PARTS = {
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
    operands: `durability {async | sync [K] [${LOSSES.join("|")}]}`,
    summary: "set whether commits wait for replicas",
    details: [
      "sync K       K replicas (1) acknowledge every commit; with fewer left commits wait (block) or continue (degrade)",
      "async        no commit waits for a replica: a failover can lose the newest ones",
      "Durability is changed step by step while clients continue; it is guaranteed when the transcript says so, not before.",
    ],
    example: "set durability sync 1",
  },
  timing: {
    operands: `timing {${TIMING_NAMES.join("|")}}`,
    summary: "choose a tested set of timeouts",
    details: [
      "timing       how long a host may be silent without harm, and how long a lost one is waited for; `settings` advises",
      ...formatTable(
        TIMING_NAMES.map((name) => [name, priceOf(name)]),
        { indent: "  ", minWidths: [9] },
      ),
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
const OTHERS: ReadonlySet<string> = new Set(Object.keys(PARTS));

/** Sets the dataservice's policy, durability, timing or a setting, or this session's force. */
export const SET: CommandSpec = {
  ...ORDINARY,
  name: "set",
  operands: `{${PARTS.policy.operands} | ${PARTS.durability.operands} | ${PARTS.timing.operands} | NAME VALUE ... | ${PARTS.force.operands}}`,
  summary: "set the dataservice's policy, durability, timing or a setting, or this session's force",
  details: [
    ...PARTS.policy.details,
    ...PARTS.durability.details,
    ...PARTS.timing.details,
    "NAME VALUE   a setting: `settings` shows which there are, and what each is for. Several are changed together, also after the durability",
    UNITS,
    ...PARTS.force.details,
  ],
  partOf: (what) => (OTHERS.has(what) ? PARTS[what as keyof typeof PARTS] : settingHelp(what)),
  example: "set policy maintenance",
  next: ([what, value, ...rest]) => {
    if (what === undefined) return ["policy", "durability", "timing", "force", ...TYPED_NAMES];
    if (what === "durability" && value === "sync" && !rest.some((word) => isOneOf(LOSSES, word))) return LOSSES;
    if (value !== undefined) return [];
    if (what === "policy" || what === "durability") return what === "policy" ? POLICIES : DURABILITIES;
    if (what === "timing") return TIMING_NAMES;
    const key = keyOf(what);
    return what === "force" || (key && SETTINGS[key].type === "boolean")
      ? TRUTHS
      : ((key && SETTINGS[key].choices) ?? []);
  },
  run: async (call, session) => {
    const setting = parseSetting(call);
    if (setting.what === "force") return setForce(session, setting.value);
    if (setting.what === "timing") return setTiming(session, setting.value);
    if (setting.what === "settings") return changeSettings(session, setting.value);
    if (setting.what === "durability") {
      // The settings are changed before the durability, so that an invalid value changes nothing.
      if (setting.settings) await changeSettings(session, setting.settings, { isQuiet: session.json });
      return carryOut(session, { words: "set durability", command: setting.value });
    }
    const policy = setting.value;
    await carryOut(session, { words: "set policy", command: { command: "set-policy", policy } });
    if (!session.json) session.screen.write(`policy mode is now ${policy.toUpperCase()}\n`);
  },
};

type DurabilityRequest = Extract<CommandRequest, { command: "set-durability" }>;

type Setting =
  | { what: "policy"; value: (typeof POLICIES)[number] }
  | { what: "durability"; value: DurabilityRequest; settings: SettingsChange | null }
  | { what: "settings"; value: SettingsChange }
  | { what: "timing"; value: TimingName }
  | { what: "force"; value: boolean };

function parseSetting({ operands }: Call): Setting {
  const [what = "", ...words] = operands.flatMap((word) => word.toLowerCase().split("=")).filter(Boolean);
  const word = words.length === 1 ? words[0] : undefined;
  const policy = POLICIES.find((each) => each === word);
  if (what === "policy" && policy) return { what, value: policy };
  if (what === "timing" && isOneOf(TIMING_NAMES, word)) return { what, value: word };
  const isForced = what === "force" ? parseBoolean(word ?? "") : null;
  if (isForced !== null) return { what: "force", value: isForced };
  const settingsIn = (given: readonly string[]): SettingsChange => {
    const pairs = parsePairs(given);
    if (!pairs?.length) throw usageFailure(`'${["set", ...operands].join(" ")}' is not understood`, usageOf(SET));
    return Object.fromEntries(pairs.map(([name, text]) => settingOf(name, text)));
  };
  const end = [...words, ""].findIndex((each) => !/^\d+$/.test(each) && !isOneOf([...DURABILITIES, ...LOSSES], each));
  const durability = what === "durability" ? parseDurability(words.slice(0, end)) : null;
  if (durability === null) return { what: "settings", value: settingsIn(OTHERS.has(what) ? [] : operands) };
  return { what: "durability", value: durability, settings: end < words.length ? settingsIn(words.slice(end)) : null };
}

function priceOf(name: TimingName): string {
  const [tolerated, waited] = [toleranceMs, lostHostMs].map((msOf) => {
    const [async, sync] = DURABILITIES.map((durability) => formatSeconds(msOf(TIMINGS[name], durability)));
    return async === sync ? async : `${async} (sync: ${sync})`;
  });
  return `tolerates ${tolerated}, waits up to ${waited}`;
}

async function setTiming(session: Session, name: TimingName): Promise<void> {
  const asked = clientOf(session).settings(serviceOf(session));
  await changeSettings(session, changeToTiming(name, await withProgress(session, "asking the coordinator", asked)));
  if (session.json) return;
  const lines = [
    `The timing ${name} ${priceOf(name)} for a lost host.`,
    `An asynchronous primary that is cut off can lose ${formatSeconds(TIMINGS[name].ttlMs)} of commits.`,
    "`settings` compares the timing with the silences of these hosts.",
  ];
  session.screen.note(`${lines.join("\n")}\n`);
}

function settingHelp(name: string): typeof PARTS.policy | null {
  const key = keyOf(name) ?? keyOf(`${name}_ms`) ?? keyOf(`${name}_bytes`);
  if (key === null) return null;
  const { type, choices, meaning, default: usual } = SETTINGS[key];
  const values = type === "boolean" ? TRUTHS : choices;
  const hasUnits = type === "duration" || type === "size";
  return {
    operands: `${typedName(key)} ${values ? `{${values.join("|")}}` : "VALUE"}`,
    summary: meaning,
    details: [`The default is ${String(usual)}. \`settings\` shows the value in force.`, ...(hasUnits ? [UNITS] : [])],
    example: "",
  };
}

/** Finds the setting that is written as `auto_rejoin`, `autoRejoin` or `AUTO-REJOIN`. Returns null if there is none. */
function keyOf(name: string): keyof Settings | null {
  return SETTING_KEYS.find((key) => key.toLowerCase() === name.toLowerCase().replaceAll(/[_-]/g, "")) ?? null;
}

function settingOf(name: string, text: string): [keyof Settings, Value] {
  // The suffix `_ms` or `_bytes` may be left out only if the value is unambiguous: `ttl 5s` and `ttl 0` are, `ttl 5` is
  // not.
  const key = keyOf(name) ?? (/\d ?[a-z]+$|^0$/i.test(text) ? (keyOf(`${name}_ms`) ?? keyOf(`${name}_bytes`)) : null);
  const choices = key && SETTINGS[key].choices;
  if (choices) {
    if (choices.includes(text.toLowerCase())) return [key, text.toLowerCase()];
    throw failure("usage", `${typedName(key)} is '${text}'`, `give one of ${choices.join(", ")}`);
  }
  if (key !== null) return [key, parseValue(SETTINGS[key].type, text, typedName(key))];
  const duration = keyOf(`${name}_ms`);
  if (duration !== null)
    throw failure(
      "usage",
      `${name} is '${text}', without a unit`,
      `give a time such as 5s, 2min or 7d; or did you mean '${typedName(duration)}'?`,
    );
  const meant =
    nearest(name.toLowerCase(), [...TYPED_NAMES, ...OTHERS]) ?? nearest(`${name.toLowerCase()}_ms`, TYPED_NAMES);
  const suggestion = meant === null ? "" : `did you mean '${meant}'? `;
  throw failure("usage", `there is no setting '${name}'`, `${suggestion}\`settings\` shows them all`);
}

async function changeSettings(session: Session, change: SettingsChange, { isQuiet = false } = {}): Promise<void> {
  const keys = Object.keys(change) as (keyof SettingsChange)[];
  const asked = clientOf(session).changeSettings(serviceOf(session), change);
  const settings = await withProgress(session, `setting ${keys.map(typedName).join(", ")}`, typed(asked));
  if (isQuiet) return;
  if (session.json) writeJson(session, settings);
  else session.screen.write(keys.map((key) => `${typedName(key)} is now ${valueText(key, settings[key])}\n`).join(""));
}

/** Rewrites the setting names in an error from the API's spelling (`ttlMs`) to the console's (`ttl_ms`). */
async function typed<T>(asked: Promise<T>): Promise<T> {
  try {
    return await asked;
  } catch (error) {
    if (!(error instanceof Failure) || error.parts.code !== "invalid-settings") throw error;
    throw new Failure({ ...error.parts, detail: withTypedNames(error.parts.detail) });
  }
}

/** Parses `async` or `sync [K] [block|degrade]`. Returns null for anything else. */
function parseDurability([durability, ...rest]: readonly string[]): DurabilityRequest | null {
  const command = "set-durability";
  if (durability === "async" && rest.length === 0) return { command, durability };
  if (durability !== "sync") return null;
  const [k, loss, ...extra] = /^[0-9]+$/.test(rest[0] ?? "") ? rest : ["1", ...rest];
  const onLoss = LOSSES.find((each) => each === (loss ?? "block"));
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
