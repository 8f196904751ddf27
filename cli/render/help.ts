/** Renders help from the command table. */
import { formatUsage, type CommandSpec, type OptionSpec } from "../commands/command.ts";
import { formatTable, hangingIndent } from "./columns.ts";

/** Lists the commands, one per line. On the command line, the help also shows how to invoke rex. */
export function renderHelp(commands: readonly CommandSpec[], context: "command-line" | "session"): string {
  const listed = columns(commands.map((spec) => [shortUsage(spec), spec.summary])).flatMap((line, index) =>
    commands[index]?.group === commands[index - 1]?.group ? [line] : ["", `${commands[index]?.group}:`, line],
  );
  if (context === "session") return ["Commands (`help COMMAND` explains one):", ...listed, ""].join("\n");
  return [
    "rex: the console of Interrex",
    "",
    "usage: rex [options]                 open the console, or read commands from a pipe or file",
    "       rex [options] COMMAND ...     run one command",
    "       rex [options] -e 'A; B'       run several, up to the first that fails",
    "",
    "Commands (`rex help COMMAND` explains one):",
    ...listed,
    "",
    "Options:",
    ...columns(COMMON_OPTIONS.map(({ flags, summary }) => [flags, summary])),
    "",
    "The environment: REX_URL, REX_TOKEN, REX_SERVICE, REX_CA_FILE; HTTPS_PROXY and NO_PROXY; NO_COLOR for no colours.",
    "Exit status: 0, or 1 after a failure.",
    "",
  ].join("\n");
}

/** One command: usage, meaning, an example and its options. Ends in a newline. */
export function renderCommandHelp(spec: CommandSpec): string {
  const aliases = spec.aliases.length === 0 ? [] : [`also: ${spec.aliases.join(", ")}`];
  const expert = spec.isExpert
    ? ["Expert-level: asks first; without a terminal it needs --yes, or `expert` first in the script."]
    : [];
  return [
    `usage: ${formatUsage(spec)}`,
    ...aliases,
    "",
    `${spec.summary.charAt(0).toUpperCase()}${spec.summary.slice(1)}.`,
    ...renderDetails(spec.details),
    ...expert,
    ...(spec.example === "" ? [] : ["", "Example:", `  ${spec.example}`]),
    ...(spec.options.length === 0 ? [] : ["", ...columns(spec.options.map(({ flags, summary }) => [flags, summary]))]),
    "",
  ].join("\n");
}

/**
 * Splits a line of help into a term and its meaning, which two or more spaces separate. Returns null for any other
 * line.
 */
export function parseTermLine(line: string): [term: string, meaning: string] | null {
  const [, term, meaning] = /^(\S.{0,22}?) {2,}(.*)$/.exec(line) ?? [];
  return term === undefined || meaning === undefined ? null : [term, meaning];
}

function renderDetails(details: readonly string[]): string[] {
  const indent = Math.max(0, ...details.map((line) => parseTermLine(line)?.[0].length ?? 0)) + 2;
  return details.flatMap((line) => {
    const [term, meaning] = parseTermLine(line) ?? [];
    if (term === undefined || meaning === undefined) return [line];
    return hangingIndent(term, [meaning], indent, WIDTH);
  });
}

const WIDTH = 120;

/** Long operands are left out of the list, to keep it readable. The help on the command shows them. */
function shortUsage({ name, operands }: CommandSpec): string {
  return operands === "" ? name : `${name} ${operands.length > MAX_OPERANDS_LENGTH ? "..." : operands}`;
}

const MAX_OPERANDS_LENGTH = 20;

function columns(rows: readonly (readonly [string, string])[]): string[] {
  return formatTable(rows, { indent: "  " });
}

export const COMMON_OPTIONS: readonly OptionSpec[] = [
  { flags: "--url <url>", summary: "the coordinator's address" },
  { flags: "--token <token>", summary: "your token; others on this host can see it: prefer --token-file" },
  { flags: "--token-file <file>", summary: "a file that holds the token" },
  { flags: "--service <name>", summary: "the dataservice; without it the one that the token names, or the only one" },
  { flags: "--ca-file <file>", summary: "the certificate of the coordinator's CA, if that CA is private" },
  {
    flags: "--config <file>",
    summary: "url, token, token_file, service, ca_file (default ~/.config/rex.toml, /etc/interrex/rex.toml)",
  },
  { flags: "--timeout <seconds>", summary: "how long one request may take (default 10; also 500ms, 2min)" },
  { flags: "--wait <seconds>", summary: "how long an operation is followed (default 120)" },
  { flags: "--json", summary: "print JSON: one document, or one line per event" },
  { flags: "--yes", summary: "carry out expert-level commands without asking" },
];
