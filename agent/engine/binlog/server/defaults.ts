/** Reads the options that the server would get at its next start, by running its executable with `--print-defaults`. */
import { join } from "node:path";
import type { Deadline } from "../../../os/deadline.ts";
import { commandAs } from "../../../os/account.ts";
import { Refusal } from "../../refusal.ts";
import { formatLastOutput, run } from "../../../os/programs.ts";
import type { BinlogOptions } from "../options.ts";
import { loggingSettings } from "../settings.ts";

/** Where packages install the server's executable, and its data. */
export const PROGRAM_DIRECTORIES = ["/usr/sbin", "/usr/libexec", "/usr/bin"];
export const DEFAULT_DATA_DIRECTORY = "/var/lib/mysql";

/** Returns all options, with dashes in their names. The last occurrence of an option wins. Fails with `no-defaults`. */
export async function readDefaults(
  options: BinlogOptions,
  deadline: Deadline,
  program = "mariadbd",
): Promise<Map<string, string>> {
  const { configFile, binDirectory, runAs } = options;
  const args = [...(configFile === null ? [] : [`--defaults-file=${configFile}`]), "--print-defaults"];
  const end = await run({
    command: () =>
      commandAs(runAs, { path: join(binDirectory, program), args, defaultEnv: {}, fileEnv: {}, forcedEnv: {} }),
    // A process that runs in the data directory would be mistaken for the server.
    workingDirectory: "/",
    deadline,
  });
  if (!end.ok) throw new Refusal("no-defaults", `${program} --print-defaults: ${formatLastOutput(end)}`);
  return parseDefaults(end.output);
}

export function parseDefaults(output: string): Map<string, string> {
  return new Map(parsePrintedOptions(output));
}

/**
 * Parses the output of `--print-defaults`, keeping order and repetitions. The options are on one line, separated by
 * spaces, and a value can contain spaces too.
 */
export function parsePrintedOptions(output: string): [name: string, value: string][] {
  const args = output.split(/\s+(?=--)|\s*\n/).filter((arg) => arg.startsWith("--"));
  return args.map((arg) => {
    const [, name = "", value = "1"] = /^--([^\s=]*)(?:=(.*))?/.exec(arg.trimEnd()) ?? [];
    return [name.replaceAll("_", "-").replace(/^loose-/, ""), value];
  });
}

/** Whether the option files make the server start read-only and without replication, whoever starts it. Spec: OPEN-4 */
export function startsReadOnly(defaults: ReadonlyMap<string, string>): boolean {
  return ["read-only", "skip-slave-start"].every((name) => isOn(defaults.get(name)));
}

/**
 * Returns why these options would keep a server from logging what it replicates, with the remedy, or null if they are
 * fine.
 */
export function findLoggingProblem(defaults: ReadonlyMap<string, string>): { found: string; remedy: string } | null {
  const needed = loggingSettings("mariadb");
  const isWritten = (name: string, value = defaults.get(name.replaceAll("_", "-"))) =>
    name === "log_bin" ? value !== undefined && !isOn(defaults.get("skip-log-bin")) : isOn(value);
  if (needed.every(({ name }) => isWritten(name))) return null;
  const remedy = `write ${needed.map(({ name, wanted }) => `${name} = ${wanted}`).join(" and ")} to the server's option file`;
  return { found: "the server would not log what it replicates, and could not take over", remedy };
}

/** Whether an option's value means "on". */
export function isOn(value: string | undefined): boolean {
  return value !== undefined && /^(?:1|on|true|yes)$/i.test(value);
}
