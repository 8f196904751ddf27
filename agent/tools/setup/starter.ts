/** Transfers the job of starting the server from its package to the agent, and back. */
import { statSync } from "node:fs";
import { join } from "node:path";
import { systemctl, unitIs } from "./changes.ts";
import { OrderFiles } from "../../member/service/order.ts";
import type { Host } from "./host.ts";
import type { FoundServer } from "./server.ts";
import { softwareOf } from "./software.ts";
import { DROP_IN } from "../../member/service/control-groups.ts";
import { unitText } from "./unit-files.ts";
import { serverDropIn, wantingDropIn } from "./units.ts";
import { deleteFile, putFile, readIfExistsForSetup, writeFile, type Change, on } from "../../os/file-changes.ts";
import type { Starter } from "./before.ts";

const DEBIANS_UNIT = "postgresql.service";

/** Plans to make the agent the only one that starts the server. A running server is not affected. */
export async function takeStart(host: Host, found: FoundServer): Promise<Change[]> {
  const { starter } = found.server;
  if (starter.kind === "nobody") return [];
  if (host.hasSystemd) return redirectUnit(host, found, starter);
  if (starter.kind !== "debian") return [];
  const command = softwareOf(found.server).startCommand(host, found);
  const path = on(host, starter.startFile);
  const before = readIfExistsForSetup(path) ?? "";
  if (startWord(before) === "disabled") return [];
  const what = `leave the server's start to the agent: '${startWord(before)}' becomes 'disabled' in ${path}`;
  const details = [`in MAINTENANCE you start it yourself: ${command}`];
  return [{ what, details, apply: () => replaceText(host, path, disableStart(before, command)) }];
}

/**
 * Redirects the server's unit to the agent with a drop-in. Earlier versions masked the unit or disabled the cluster
 * instead, which is undone once the drop-in is in effect.
 */
async function redirectUnit(
  host: Host,
  { server }: FoundServer,
  starter: Exclude<Starter, { kind: "nobody" }>,
): Promise<Change[]> {
  const { unit } = starter;
  const [own, debians] = dropInsOf(host, starter);
  const what = `leave the server's start to the agent: write ${own}`;
  const details = [
    `systemctl start, stop and restart of ${unit} then go through the agent, with a switch first on the primary`,
  ];
  const files = [
    ...writeFile(
      { path: own, content: serverDropIn(host, softwareOf(server), unitText(host, unit)), mode: 0o644 },
      what,
      details,
    ),
    ...(debians ? writeFile({ path: debians, content: wantingDropIn(unit), mode: 0o644 }, `write ${debians}`) : []),
  ];
  const freed = await letStart(host, starter, true);
  // Inactive units are started, because neither a package nor the host's shutdown stops a unit that is not active.
  const isStopped = new OrderFiles(host.state).order === "stop";
  const idle: string[] = [];
  for (const each of isStopped ? [] : [unit, ...(debians ? [DEBIANS_UNIT] : [])])
    if (!/^(active|activating|reloading)$/.test(await unitIs(host, "is-active", each))) idle.push(each);
  if (files.length + freed.length + idle.length === 0) return [];
  const systemd = (...words: string[]): Change => ({
    what: `systemctl ${words.join(" ")}`,
    details: [],
    apply: async () => void (await systemctl(host, ...words)),
  });
  return [...files, systemd("daemon-reload"), ...freed, ...idle.map((each) => systemd("start", "--no-block", each))];
}

function dropInsOf(host: Host, starter: Exclude<Starter, { kind: "nobody" }>): [string, string?] {
  const pathOf = (unit: string): string => join(host.units, `${unit}.d`, DROP_IN);
  return starter.kind === "debian" ? [pathOf(starter.unit), pathOf(DEBIANS_UNIT)] : [pathOf(starter.unit)];
}

/** `wasEnabled` says whether the unit originally started the server at boot. */
export async function giveStartBack(host: Host, starter: Starter, wasEnabled: boolean): Promise<Change[]> {
  if (starter.kind === "nobody") return [];
  const files = dropInsOf(host, starter).flatMap((path) => (path === undefined ? [] : deleteFile(path)));
  const isToDisable = starter.kind === "unit" && !wasEnabled;
  const apply = async (): Promise<void> => {
    await systemctl(host, "daemon-reload");
    if (isToDisable) await systemctl(host, "disable", starter.unit);
  };
  const back = { what: `give the server's start back to ${starter.unit}`, details: [], apply };
  return [
    ...files,
    ...(files.length > 0 && host.hasSystemd ? [back] : []),
    ...(await letStart(host, starter, wasEnabled)),
  ];
}

async function letStart(host: Host, starter: Starter, wasEnabled: boolean): Promise<Change[]> {
  switch (starter.kind) {
    case "debian": {
      const path = on(host, starter.startFile);
      const after = enableStart(readIfExistsForSetup(path) ?? "");
      if (after === null) return [];
      const what = `let ${starter.unit} start again: '${startWord(after)}' in ${path}`;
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
      return [{ what: `${words.join(" and ")} ${unit}`, details: [], apply }];
    }
    case "nobody":
      return [];
  }
}

async function replaceText(host: Host, path: string, content: string): Promise<void> {
  const { uid, gid, mode } = statSync(path, { throwIfNoEntry: false }) ?? { uid: 0, gid: 0, mode: 0o644 };
  putFile({ path, content, mode: mode & 0o777, owner: { uid, gid } });
  // This makes systemd recompute which clusters start at boot.
  if (host.hasSystemd) await systemctl(host, "daemon-reload");
}

// Without systemd, setup edits the `start.conf` of a Debian cluster, in which one word says what may start the cluster.
// `manual` only keeps `postgresql.service` from starting it. With `disabled` Debian's tools always refuse: at boot, in
// an upgrade, and when the operator calls `pg_ctlcluster`.

export type StartWord = "auto" | "manual" | "disabled";

const WORD = /^[ \t]*(auto|manual|disabled)\b.*$/m;
const OURS = "# Interrex: ";

/** Parses the start mode as Debian's tools do. The default is `auto`. */
export function startWord(text: string): StartWord {
  return (WORD.exec(text)?.[1] ?? "auto") as StartWord;
}

/**
 * Returns the text with the mode `disabled`, below a comment that says who wrote it and how to undo it. `command` is
 * how the operator can still start the server in MAINTENANCE.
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

/** Returns the original text, or null if Interrex has not changed it. */
export function enableStart(text: string): string | null {
  if (!text.includes(OURS)) return null;
  const before = new RegExp(`^${OURS}.*This was '(auto|manual)'`, "m").exec(text)?.[1] ?? "auto";
  const others = text
    .split("\n")
    .filter((line) => !line.startsWith(OURS))
    .join("\n");
  // If the operator has set another mode since, that mode stays.
  return startWord(others) === "disabled" ? others.replace(WORD, before) : others;
}
