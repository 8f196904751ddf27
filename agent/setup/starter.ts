/** Passes the server's start from its package to the agent, and back. */
import { lstatSync, statSync } from "node:fs";
import { join } from "node:path";
import { putFile, SetupError, systemctl, textOf, unitIs, type Change } from "./changes.ts";
import { on, type Host } from "./host.ts";
import type { FoundServer, Starter } from "./server.ts";
import { softwareOf } from "./software.ts";

/** Where systemd also looks for an administrator's units, before it looks for those of packages. */
const OWN_UNITS = "/usr/local/lib/systemd/system";

/** Only the next start changes: whatever runs is not affected. */
export async function takeStart(host: Host, found: FoundServer): Promise<Change[]> {
  const { server } = found;
  const { starter } = server;
  const command = softwareOf(server).startCommand(host, found);
  const details = [`in MAINTENANCE you start it yourself: ${command}`];
  switch (starter.kind) {
    case "debian": {
      const path = on(host, starter.startFile);
      const before = textOf(path) ?? "";
      if (startWord(before) === "disabled") return [];
      const what = `leave the server's start to the agent: '${startWord(before)}' becomes 'disabled' in ${path}`;
      return [{ what, details, apply: () => replaceText(host, path, disableStart(before, command)) }];
    }
    case "unit":
      return maskUnit(host, starter.unit, details);
    case "nobody":
      return [];
  }
}

async function maskUnit(host: Host, unit: string, details: string[]): Promise<Change[]> {
  if (!host.hasSystemd || (await unitIs(host, "is-enabled", unit)) === "masked") return [];
  mustBeMaskable(join(host.units, unit));
  return [
    {
      what: `leave the server's start to the agent: mask ${unit}`,
      details,
      apply: async () => {
        await systemctl(host, "disable", unit);
        await systemctl(host, "mask", unit);
      },
    },
  ];
}

/** A mask is a link in place of an administrator's file, and systemd does not overwrite such a file. */
function mustBeMaskable(path: string): void {
  if (lstatSync(path, { throwIfNoEntry: false })?.isFile() !== true) return;
  throw new SetupError([
    `once the dataservice is bootstrapped only the agent may start the server, and systemd cannot mask its unit while ${path} is there`,
    "nothing was changed. Move the file to where it still comes before the package's, then type this again:",
    `  mkdir -p ${OWN_UNITS}`,
    `  mv ${path} ${OWN_UNITS}/`,
    "  systemctl daemon-reload",
  ]);
}

/** `wasEnabled`: whether the unit started the server with the host. */
export async function giveStartBack(host: Host, starter: Starter, wasEnabled: boolean): Promise<Change[]> {
  switch (starter.kind) {
    case "debian": {
      const path = on(host, starter.startFile);
      const after = enableStart(textOf(path) ?? "");
      if (after === null) return [];
      const what = `give the server's start back to ${starter.unit}: '${startWord(after)}' in ${path}`;
      return [{ what, details: [], apply: () => replaceText(host, path, after) }];
    }
    case "unit": {
      const { unit } = starter;
      const now = host.hasSystemd ? await unitIs(host, "is-enabled", unit) : "";
      // A unit is disabled before it is masked, and setup may have been interrupted in between.
      if (now !== "masked" && !(now === "disabled" && wasEnabled)) return [];
      const words = [...(now === "masked" ? ["unmask"] : []), ...(wasEnabled ? ["enable"] : [])];
      const apply = async (): Promise<void> => {
        for (const word of words) await systemctl(host, word, unit);
      };
      return [{ what: `give the server's start back to ${unit}: ${words.join(" and ")} it`, details: [], apply }];
    }
    case "nobody":
      return [];
  }
}

async function replaceText(host: Host, path: string, content: string): Promise<void> {
  const { uid, gid, mode } = statSync(path, { throwIfNoEntry: false }) ?? { uid: 0, gid: 0, mode: 0o644 };
  putFile({ path, content, mode: mode & 0o777, owner: { uid, gid } });
  // With this systemd works out again which clusters start with the host.
  if (host.hasSystemd) await systemctl(host, "daemon-reload");
}

// The `start.conf` of a Debian cluster, in which one word says what may start it. `manual` only stops
// `postgresql.service`. With `disabled` the tools always refuse: at boot, in an upgrade, and when a person calls
// `pg_ctlcluster`.

export type StartWord = "auto" | "manual" | "disabled";

const WORD = /^[ \t]*(auto|manual|disabled)\b.*$/m;
const OURS = "# Interrex: ";

/** The word as Debian's tools read it; `auto` if there is none. */
export function startWord(text: string): StartWord {
  return (WORD.exec(text)?.[1] ?? "auto") as StartWord;
}

/**
 * The text with `disabled`, and above it a note that says what wrote it, and how it is undone. `command` starts the
 * server all the same, for a person in MAINTENANCE.
 */
export function disableStart(text: string, command: string): string {
  const before = startWord(text);
  if (before === "disabled") return text;
  const lines = [
    `${OURS}its agent starts this server, and nobody else may. This was '${before}'.`,
    `${OURS}\`rex agent remove\` puts that back. By hand: write it here, then \`systemctl daemon-reload\`.`,
    `${OURS}In MAINTENANCE you start the server yourself: ${command}`,
    "disabled",
  ].join("\n");
  return WORD.test(text)
    ? text.replace(WORD, () => lines)
    : `${text}${text === "" || text.endsWith("\n") ? "" : "\n"}${lines}\n`;
}

/** The text as it was; null if Interrex has changed nothing in it. */
export function enableStart(text: string): string | null {
  if (!text.includes(OURS)) return null;
  const before = new RegExp(`^${OURS}.*This was '(auto|manual)'`, "m").exec(text)?.[1] ?? "auto";
  const others = text
    .split("\n")
    .filter((line) => !line.startsWith(OURS))
    .join("\n");
  // If a person has written another word since, that word stays.
  return startWord(others) === "disabled" ? others.replace(WORD, before) : others;
}
