/** Parses `rex agent setup` and `rex agent remove`. */
import { failure, usageFailure } from "../failure.ts";
import type { Call, OptionSpec } from "./command.ts";
import { optionText, parseValue, parseName } from "./operands.ts";

export const SETUP_DETAILS = [
  "",
  "setup   finds this host's database server and shows what its agent needs; with --apply it does that: configuration,",
  "        service units, and the server's start left to the agent. No session notices. It may be typed again at any time.",
  "remove  shows what is given back, and gives it back with --apply: the server continues, and is its package's again.",
  "",
  "The first setup on a host needs --dataservice, --host, --coordinator and --token-file; later ones know them.",
];

export const SETUP_OPTIONS: OptionSpec[] = [
  { flags: "--dataservice <name>", summary: "setup: the dataservice that this host belongs to" },
  { flags: "--host <name>", summary: "setup: this host's name in it" },
  { flags: "--coordinator <url>", summary: "setup: the coordinator's address" },
  { flags: "--token-file <file>", summary: "setup: this host's token, as `rex create` printed it" },
  { flags: "--cluster <name>", summary: "setup: which server, where there are several: 15/main" },
  { flags: "--data-directory <dir>", summary: "setup: the same by its data directory" },
  { flags: "--address <address>", summary: "setup: by which the other hosts reach this one" },
  { flags: "--rebuild <word>", summary: "setup: what `recover` may do to a diverged server: clone, rewind or refuse" },
  { flags: "--connector-port <port>", summary: "setup: where applications of this host find the primary" },
  { flags: "--read-only-port <port>", summary: "setup: where they find replicas" },
  { flags: "--engine <word>", summary: "setup: postgres or mariadb, where this host does not show it" },
  { flags: "--monitoring-port <port>", summary: "setup: where load balancers and Prometheus ask this host" },
  { flags: "--without-server", summary: "setup: only the connector, though a database server is there" },
  { flags: "--apply", summary: "setup, remove: do what was shown" },
];

export type Deed = "setup" | "remove";

const USAGE: Record<Deed, string> = {
  setup:
    "agent setup --dataservice NAME --host NAME --coordinator URL --token-file FILE [--apply]; `rex help agent` has more",
  remove: "agent remove [--apply]",
};

/** `setup` or `remove`; null if the words ask for something else. */
export function deedOf({ operands: [word, ...extra] }: Call): Deed | null {
  if (word !== "setup" && word !== "remove") return null;
  if (extra.length > 0) throw usageFailure(`'${extra[0]}' is not understood after 'agent ${word}'`, USAGE[word]);
  return word;
}

/** The options of `setup`, each checked by itself. */
export function parseSetup(call: Call): Record<string, string | number | boolean> {
  mustKnow(
    call,
    "setup",
    SETUP_OPTIONS.map(({ flags }) => nameOf(flags)),
  );
  const words: Record<string, string | number | boolean> = {};
  for (const name of ["coordinator", "tokenFile", "cluster", "dataDirectory", "address"]) {
    const text = optionText(call, name);
    if (text !== undefined) words[name] = text;
  }
  for (const name of ["dataservice", "host"]) {
    const text = optionText(call, name);
    if (text !== undefined) words[name] = parseName(text, `--${name}`);
  }
  const rebuild = optionText(call, "rebuild");
  if (rebuild !== undefined && !["clone", "rewind", "refuse"].includes(rebuild))
    throw failure("usage", `--rebuild is '${rebuild}'`, "give clone, rewind or refuse");
  if (rebuild !== undefined) words["rebuild"] = rebuild;
  const engine = optionText(call, "engine");
  if (engine !== undefined && !["postgres", "mariadb"].includes(engine))
    throw failure("usage", `--engine is '${engine}'`, "give postgres or mariadb");
  if (engine !== undefined) words["engine"] = engine;
  for (const [name, flag] of [
    ["connectorPort", "--connector-port"],
    ["readOnlyPort", "--read-only-port"],
    ["monitoringPort", "--monitoring-port"],
  ] as const) {
    const text = optionText(call, name);
    if (text !== undefined) words[name] = parsePort(text, flag);
  }
  if (call.options["withoutServer"] === true) words["isWithoutServer"] = true;
  return words;
}

export function parseRemove(call: Call): void {
  mustKnow(call, "remove", ["apply"]);
}

/** Refuses options that belong to the other word. They would otherwise be ignored silently. */
function mustKnow(call: Call, deed: Deed, known: string[]): void {
  const other = Object.keys(call.options).find((name) => !known.includes(name));
  if (other === undefined) return;
  const flag = other.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
  throw usageFailure(`--${flag} says nothing to 'agent ${deed}'`, USAGE[deed]);
}

function nameOf(flags: string): string {
  return (/--([a-z-]+)/.exec(flags)?.[1] ?? "").replaceAll(/-([a-z])/g, (_, letter: string) => letter.toUpperCase());
}

function parsePort(text: string, flag: string): number {
  const port = parseValue("count", text, flag);
  if (port < 1 || port > 65_535) throw failure("usage", `${flag} is '${text}'`, "give a port, 1 to 65535");
  return port;
}
