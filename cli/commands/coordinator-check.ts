/** The options and the help of `rex coordinator check`. */
import type { StartAgents } from "#shared/domain/coordinator-check.ts";
import { TIMING_NAMES } from "#shared/domain/timing.ts";
import type { CheckOptions } from "../check/run.ts";
import { failure, usageFailure } from "../failure.ts";
import type { Session } from "../session.ts";
import type { CommandCall, OptionSpec } from "./command.ts";
import { parseLocation } from "./location.ts";
import { optionText, parseName, parseTiming, parseValue } from "./operands.ts";

const USAGE = "rex coordinator check [--timing NAME | --like DATASERVICE] [--location PLACE] [--duration TIME]";
const DURATION_MS = { min: 1_000, max: 1_800_000 };

export const CHECK_OPTIONS: OptionSpec[] = [
  { flags: "--timing <name>", summary: `check: the settings to judge, as \`set timing\`: ${TIMING_NAMES.join(", ")}` },
  { flags: "--like <dataservice>", summary: "check: judge the settings of this dataservice, which is only read" },
  { flags: "--location <place>", summary: "check, restore: on Cloudflare, near which place it runs, as for `create`" },
  {
    flags: "--duration <time>",
    summary: "check: how long polls are measured at rest (default: two leases; up to 30min)",
  },
];

export const CHECK_HELP = {
  operands: "check",
  summary: "simulate two failovers on a running coordinator, and judge its latencies",
  details: [
    "Three simulated agents poll it in a temporary dataservice. Then the primary's server is killed, and then its",
    "successor's host is lost. Each latency is shown beside the setting that it must fit, with what to set if it does not.",
    "Run it on a member's host: it measures latency from there. It needs the administrator's token, but no database.",
    "It takes about 45 s, changes no other dataservice, and deletes its own, also after Ctrl-C.",
    "It reads no agent.toml, and measures neither a server's promotion nor the network between members.",
    "A few late or lost polls are a warning, and more than one in twenty a failure. On Cloudflare, give --location.",
    "The exit status is 0 if the settings fit, also with warnings, and otherwise 1.",
  ],
  example: "rex coordinator check --url https://rex.example.com --token-file admin-token --timing fast",
  options: CHECK_OPTIONS,
};

export async function runCheck(
  call: CommandCall,
  session: Session,
  loadAgents: () => Promise<StartAgents>,
): Promise<number> {
  const checkOptions = parseCheck(call, session);
  const [{ checkCoordinator }, startAgents] = await Promise.all([import("../check/run.ts"), loadAgents()]);
  return checkCoordinator(session, checkOptions, startAgents);
}

/**
 * Returns the flags on the command line, spelled as `--flag`. `whose` selects either the flags of `coordinator check`,
 * or all others.
 */
export function givenFlags({ options }: CommandCall, whose: "check" | "others"): string[] {
  const isOwn = (flag: string) => CHECK_OPTIONS.some(({ flags }) => flags.startsWith(`${flag} `));
  return Object.keys(options)
    .map((option) => `--${option.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`)
    .filter((flag) => isOwn(flag) === (whose === "check"));
}

function parseCheck(call: CommandCall, session: Session): CheckOptions {
  const [unrelated] = givenFlags(call, "others");
  if (unrelated) throw usageFailure(`check takes no ${unrelated}: it asks the running coordinator, like \`ls\``, USAGE);
  if (call.operands.length > 1) throw usageFailure(`'${call.operands.at(-1)}' is one word too many`, USAGE);
  const [name, like, duration] = ["timing", "like", "duration"].map((option) => optionText(call, option));
  if (name !== undefined && like !== undefined) throw usageFailure("--timing and --like exclude each other", USAGE);
  const timing = parseTiming(call) ?? "default";
  const idleMs = duration === undefined ? null : parseValue("duration", duration, "--duration");
  if (idleMs !== null && (idleMs < DURATION_MS.min || idleMs > DURATION_MS.max))
    throw failure("usage", `--duration is '${duration}'`, "give 1s to 30min, with its unit");
  return {
    timing,
    like: like === undefined ? null : parseName(like, "--like"),
    idleMs,
    ...parseLocation(call, session),
  };
}
