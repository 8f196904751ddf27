/** Transfers the job of starting the server from its package to the agent, and back. */
import { statSync } from "node:fs";
import { join } from "node:path";
import { systemctl, queryUnitState } from "./changes.ts";
import { OrderFiles } from "../../member/service/order.ts";
import type { Host } from "./host.ts";
import type { FoundServer } from "./server.ts";
import { getSoftware } from "./software.ts";
import { DROP_IN } from "../../member/service/control-groups.ts";
import { unitText } from "./unit-files.ts";
import { serverDropIn, wantingDropIn } from "./units.ts";
import { deleteFile, putFile, readIfExistsForSetup, writeFile, type Change, hostPath } from "../../os/file-changes.ts";
import type { Starter } from "./before.ts";

const DEBIAN_UNIT = "postgresql.service";

/** Plans to make the agent the only one that starts the server. A running server is not affected. */
export async function planStartByAgent(host: Host, found: FoundServer): Promise<Change[]> {
  const { starter } = found.server;
  if (starter.kind === "nobody") return [];
  if (host.hasSystemd) return redirectUnit(host, found, starter);
  if (starter.kind !== "debian") return [];
  const command = getSoftware(found.server).startCommand(host, found);
  const path = hostPath(host, starter.startFile);
  const before = readIfExistsForSetup(path) ?? "";
  if (parseStartMode(before) === "disabled") return [];
  const what = `leave the server's start to the agent: '${parseStartMode(before)}' becomes 'disabled' in ${path}`;
  const details = [`in MAINTENANCE you start it yourself: ${command}`];
  return [{ what, details, apply: () => replaceText(host, path, disableStart(before, command)) }];
}

/**
 * Plans a systemd drop-in with which the server's unit asks the agent to start and stop the server. Earlier versions of
 * Interrex masked the unit or disabled the Debian cluster instead. That is undone once the drop-in is in effect.
 */
async function redirectUnit(
  host: Host,
  { server }: FoundServer,
  starter: Exclude<Starter, { kind: "nobody" }>,
): Promise<Change[]> {
  const { unit } = starter;
  const [own, debianDropIn] = getDropInPaths(host, starter);
  const what = `leave the server's start to the agent: write ${own}`;
  const details = [
    `systemctl start, stop and restart of ${unit} then go through the agent, with a switch first on the primary`,
  ];
  const files = [
    ...writeFile(
      { path: own, content: serverDropIn(host, getSoftware(server), unitText(host, unit)), mode: 0o644 },
      what,
      details,
    ),
    ...(debianDropIn
      ? writeFile({ path: debianDropIn, content: wantingDropIn(unit), mode: 0o644 }, `write ${debianDropIn}`)
      : []),
  ];
  const unmasking = await allowUnitStart(host, starter, true);
  // Start the units that are inactive, unless the server was stopped on purpose. A package's scripts and the host's
  // shutdown stop only active units.
  const isStopped = new OrderFiles(host.state).order === "stop";
  const inactive: string[] = [];
  for (const each of isStopped ? [] : [unit, ...(debianDropIn ? [DEBIAN_UNIT] : [])])
    if (!/^(active|activating|reloading)$/.test(await queryUnitState(host, "is-active", each))) inactive.push(each);
  if (files.length + unmasking.length + inactive.length === 0) return [];
  const systemd = (...args: string[]): Change => ({
    what: `systemctl ${args.join(" ")}`,
    details: [],
    apply: async () => void (await systemctl(host, ...args)),
  });
  return [
    ...files,
    systemd("daemon-reload"),
    ...unmasking,
    ...inactive.map((each) => systemd("start", "--no-block", each)),
  ];
}

function getDropInPaths(host: Host, starter: Exclude<Starter, { kind: "nobody" }>): [string, string?] {
  const dropInPath = (unit: string): string => join(host.units, `${unit}.d`, DROP_IN);
  return starter.kind === "debian" ? [dropInPath(starter.unit), dropInPath(DEBIAN_UNIT)] : [dropInPath(starter.unit)];
}

/**
 * Plans to give the job of starting the server back to its package. `wasEnabled` says whether the unit originally
 * started the server at boot.
 */
export async function planStartByPackage(host: Host, starter: Starter, wasEnabled: boolean): Promise<Change[]> {
  if (starter.kind === "nobody") return [];
  const files = getDropInPaths(host, starter).flatMap((path) => (path === undefined ? [] : deleteFile(path)));
  const isToDisable = starter.kind === "unit" && !wasEnabled;
  const apply = async (): Promise<void> => {
    await systemctl(host, "daemon-reload");
    if (isToDisable) await systemctl(host, "disable", starter.unit);
  };
  const back = { what: `give the server's start back to ${starter.unit}`, details: [], apply };
  return [
    ...files,
    ...(files.length > 0 && host.hasSystemd ? [back] : []),
    ...(await allowUnitStart(host, starter, wasEnabled)),
  ];
}

async function allowUnitStart(host: Host, starter: Starter, wasEnabled: boolean): Promise<Change[]> {
  switch (starter.kind) {
    case "debian": {
      const path = hostPath(host, starter.startFile);
      const after = enableStart(readIfExistsForSetup(path) ?? "");
      if (after === null) return [];
      const what = `let ${starter.unit} start again: '${parseStartMode(after)}' in ${path}`;
      return [{ what, details: [], apply: () => replaceText(host, path, after) }];
    }
    case "unit": {
      const { unit } = starter;
      const now = host.hasSystemd ? await queryUnitState(host, "is-enabled", unit) : "";
      // Earlier versions disabled the unit and then masked it. They may have been interrupted in between, so a unit
      // that is only disabled is handled too.
      if (now !== "masked" && !(now === "disabled" && wasEnabled)) return [];
      const args = [...(now === "masked" ? ["unmask"] : []), ...(wasEnabled ? ["enable"] : [])];
      const apply = async (): Promise<void> => {
        for (const verb of args) await systemctl(host, verb, unit);
      };
      return [{ what: `${args.join(" and ")} ${unit}`, details: [], apply }];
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

export type StartMode = "auto" | "manual" | "disabled";

const MODE_LINE = /^[ \t]*(auto|manual|disabled)\b.*$/m;
const MARKER = "# Interrex: ";

/** Parses the start mode as Debian's tools do. The default is `auto`. */
export function parseStartMode(text: string): StartMode {
  return (MODE_LINE.exec(text)?.[1] ?? "auto") as StartMode;
}

/**
 * Returns the text with the mode `disabled`, below a comment that says who wrote it and how to undo it. `command` is
 * how the operator can still start the server in MAINTENANCE.
 */
export function disableStart(text: string, command: string): string {
  const before = parseStartMode(text);
  if (before === "disabled") return text;
  const lines = [
    `${MARKER}its agent starts this server, and nobody else may. This was '${before}'.`,
    `${MARKER}\`rex agent remove\` puts that back. By hand: write it here, then \`systemctl daemon-reload\`.`,
    `${MARKER}In MAINTENANCE you start the server yourself: ${command}`,
    "disabled",
  ].join("\n");
  return MODE_LINE.test(text)
    ? text.replace(MODE_LINE, () => lines)
    : `${text}${text === "" || text.endsWith("\n") ? "" : "\n"}${lines}\n`;
}

/** Returns the original text, or null if Interrex has not changed it. */
export function enableStart(text: string): string | null {
  if (!text.includes(MARKER)) return null;
  const before = new RegExp(`^${MARKER}.*This was '(auto|manual)'`, "m").exec(text)?.[1] ?? "auto";
  const others = text
    .split("\n")
    .filter((line) => !line.startsWith(MARKER))
    .join("\n");
  // If the operator has set another mode since, that mode stays.
  return parseStartMode(others) === "disabled" ? others.replace(MODE_LINE, before) : others;
}
