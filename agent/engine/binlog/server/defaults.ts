/** What the server's option files say for its next start, as the server itself reads them. */
import { join } from "node:path";
import type { Deadline } from "../../../os/deadline.ts";
import { commandAs } from "../../../os/account.ts";
import { Refusal } from "../../refusal.ts";
import { lastOutput, run } from "../../../os/programs.ts";
import type { BinlogOptions } from "../options.ts";
import { loggingSettings } from "../settings.ts";

/** Where packages put the server's program, and its data. */
export const PROGRAM_DIRECTORIES = ["/usr/sbin", "/usr/libexec", "/usr/bin"];
export const USUAL_DATA_DIRECTORY = "/var/lib/mysql";

/** Every option with its value, by its name with dashes. The last word on an option counts. Fails with `no-defaults`. */
export async function readDefaults(
  options: BinlogOptions,
  deadline: Deadline,
  program = "mariadbd",
): Promise<Map<string, string>> {
  const { configFile, binDirectory, runAs } = options;
  const args = [...(configFile === null ? [] : [`--defaults-file=${configFile}`]), "--print-defaults"];
  const end = await run({
    command: () => commandAs(runAs, { path: join(binDirectory, program), args, usual: {}, given: {}, own: {} }),
    // In the data directory it would be taken for the server.
    workingDirectory: "/",
    deadline,
  });
  if (!end.ok) throw new Refusal("no-defaults", `${program} --print-defaults: ${lastOutput(end)}`);
  return parseDefaults(end.output);
}

export function parseDefaults(output: string): Map<string, string> {
  return new Map(optionsIn(output));
}

/** In their order, with repetitions. The options are on one line, separated by blanks. A value can contain blanks as well. */
export function optionsIn(output: string): [name: string, value: string][] {
  const words = output.split(/\s+(?=--)|\s*\n/).filter((word) => word.startsWith("--"));
  return words.map((word) => {
    const [, name = "", value = "1"] = /^--([^\s=]*)(?:=(.*))?/.exec(word.trimEnd()) ?? [];
    return [name.replaceAll("_", "-").replace(/^loose-/, ""), value];
  });
}

/** Whether the server starts read-only and without receiving, whoever starts it. Spec: OPEN-4 */
export function startsReadOnly(defaults: ReadonlyMap<string, string>): boolean {
  return ["read-only", "skip-slave-start"].every((name) => isOn(defaults.get(name)));
}

/** Why a server without data could not begin to replicate, and what to write; null if it could. */
export function logsNothing(defaults: ReadonlyMap<string, string>): { found: string; remedy: string } | null {
  const needed = loggingSettings("mariadb");
  const isWritten = (name: string, value = defaults.get(name.replaceAll("_", "-"))) =>
    name === "log_bin" ? value !== undefined && !isOn(defaults.get("skip-log-bin")) : isOn(value);
  if (needed.every(({ name }) => isWritten(name))) return null;
  const remedy = `write ${needed.map(({ name, wanted }) => `${name} = ${wanted}`).join(" and ")} to the server's option file`;
  return { found: "the server would not log what it replicates, and could not take over", remedy };
}

/** Whether the value of an option switches it on. */
export function isOn(value: string | undefined): boolean {
  return value !== undefined && /^(?:1|on|true|yes)$/i.test(value);
}
