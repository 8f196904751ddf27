/** rex(1), from the command table. */
import { formatUsage, type CommandSpec, type OptionSpec } from "../cli/commands/command.ts";
import { listCommands } from "../cli/commands/table.ts";
import { COMMON_OPTIONS, parseTermLine } from "../cli/render/help.ts";

const ENVIRONMENT: [string, string][] = [
  ["REX_URL, REX_TOKEN, REX_SERVICE", "as --url, --token and --service"],
  ["NO_COLOR", "no colours"],
];
const FILES: [string, string][] = [
  ["~/.config/rex.toml", "the console's settings"],
  ["/etc/interrex/agent.toml", "the agent's configuration, as `rex agent setup` writes it"],
  ["/var/lib/interrex", "the agent's state"],
  ["/var/lib/interrex-coordinator", "the coordinator's state"],
];

export function manualPage(version: string): string {
  return [
    `.TH REX 1 "" "Interrex ${version}" "Interrex Manual"`,
    ".nh",
    ".ad l",
    ".SH NAME",
    "rex \\- console, agent and coordinator of Interrex",
    ".SH SYNOPSIS",
    ".nf",
    ...["[options]", "[options] COMMAND ...", "[options] -e 'A; B'"].map((words) => `\\fBrex\\fR ${escaped(words)}`),
    ".fi",
    ".SH DESCRIPTION",
    "Interrex keeps one of several replicated PostgreSQL, MariaDB or MySQL servers writable.",
    "Without a command, \\fBrex\\fR opens its console, or reads commands from a pipe or file.",
    "With \\fB\\-e\\fR it runs several, up to the first that fails.",
    ".SH OPTIONS",
    ...COMMON_OPTIONS.flatMap(option),
    ".SH COMMANDS",
    ...listCommands("command-line").flatMap(command),
    ".SH ENVIRONMENT",
    ...ENVIRONMENT.flatMap(term),
    ".SH FILES",
    ...FILES.flatMap(term),
    ".SH EXIT STATUS",
    "0, or 1 after a failure.",
    "",
  ].join("\n");
}

function command(spec: CommandSpec): string[] {
  return [
    `.SS ${escaped([spec.name, ...spec.aliases].join(", "))}`,
    `\\fBrex ${escaped(formatUsage(spec))}\\fR`,
    ".PP",
    escaped(`${spec.summary.charAt(0).toUpperCase()}${spec.summary.slice(1)}.`),
    ...(spec.isExpert ? [escaped("It asks first; without a terminal it needs --yes.")] : []),
    ...spec.details.flatMap(detail),
    ...spec.options.flatMap(option),
    ...(spec.example === "" ? [] : [".PP", "Example:", `\\fB${escaped(spec.example)}\\fR`]),
  ];
}

/** An indented line continues the one before it. */
function detail(line: string, index: number, all: string[]): string[] {
  const found = parseTermLine(line);
  if (found) return term(found);
  if (line === "") return [];
  const before = all[index - 1] ?? "the summary";
  const isNewParagraph = !line.startsWith(" ") && (before === "" || before.startsWith(" ") || parseTermLine(before));
  return [...(isNewParagraph ? [".PP"] : []), escaped(line.trim())];
}

function option({ flags, summary }: OptionSpec): string[] {
  return term([flags, summary]);
}

function term([name, meaning]: [string, string]): string[] {
  return [".TP", `\\fB${escaped(name)}\\fR`, escaped(meaning)];
}

/** What is typed must stay as it is: roff would make typographic signs of these, and a request of a leading dot. */
function escaped(text: string): string {
  const signs: Record<string, string> = {
    "\\": "\\e",
    "-": "\\-",
    "'": "\\(aq",
    "`": "\\(ga",
    "~": "\\(ti",
    '"': "\\(dq",
  };
  return text.replaceAll(/[\\\-'`~"]/g, (sign) => signs[sign] ?? sign).replace(/^\./, "\\&.");
}
