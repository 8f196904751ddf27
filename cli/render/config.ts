/** Renders the output of `config`. */
import type { Config } from "#shared/protocol/config.ts";
import { formatTable } from "./columns.ts";
import { formatLogTime } from "./text.ts";
import { CONFIG_STATES } from "#shared/protocol/listing-text.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

export function renderConfig({ number, wallMs, settings, hba, change, members }: Config): string {
  const head =
    wallMs === null
      ? "Nothing is set: each server uses only its host's own files. `help config` shows how to change that."
      : `Version ${number}, of ${formatLogTime(wallMs).replace(/\.\d+/, "")}`;
  const memberRows = members.map(({ name, number: held, state, detail }): [string, string] => {
    const parts = [held === null ? "" : `version ${held}`, CONFIG_STATES[state], detail];
    return [name, parts.filter((part) => part !== "").join(": ")];
  });
  const parts = [
    [head],
    formatTable(Object.entries(settings).map(([name, value]) => [name, value === "" ? "''" : value])).map(sanitize),
    hba.length === 0 ? [] : ["pg_hba.conf:", ...hba.map((line) => `  ${sanitizeRule(line)}`)],
    formatTable(memberRows).map(sanitize),
    change ? [`Operation ${change.op} (version ${change.number}) waits for ${sanitize(change.waitsFor)}.`] : [],
  ];
  return `${parts.flatMap((lines) => lines.join("\n") || []).join("\n\n")}\n`;
}

/** Renders the lines of pg_hba.conf in a form that `config hba FILE` can read back. */
export function renderRules(hba: readonly string[]): string {
  return hba.map((line) => `${sanitizeRule(line)}\n`).join("");
}

function sanitizeRule(line: string): string {
  return line.split("\t").map(sanitize).join("\t");
}
