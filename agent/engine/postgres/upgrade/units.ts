/** Gives the server's systemd unit of one version the job of the other's. Both only ask the agent to start and stop. */
import { existsSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { putFile } from "../../../os/file-changes.ts";
import { runForOutput } from "../../../os/programs.ts";
import { type Side, translate } from "./layout.ts";

const UNITS = "/etc/systemd/system";
const DROP_IN = "zz-interrex.conf";
/** Without this, removing the old version's package would stop its unit, and with that the new server. */
const RETIRED = "zzz-interrex-retired.conf";
const RETIRED_TEXT = `# Written by \`rex upgrade\`, taken away by \`rex upgrade finish\`. This version's server is no longer in use.
[Service]
ExecStart=
ExecStart=/bin/true
ExecStop=
ExecReload=
`;
/** These serve both versions, and name the data directory or the unit of one. */
const SHARED_FILES = ["interrex-agent.service", "interrex-shutdown.service", `postgresql.service.d/${DROP_IN}`].map(
  (name) => join(UNITS, name),
);
const TIMEOUT_MS = 60_000;

function dropIns({ unit }: Pick<Side, "unit">): string {
  return join(UNITS, `${unit}.d`);
}

function isRedirected(side: Side): boolean {
  return side.unit !== null && existsSync(join(dropIns(side), DROP_IN));
}

function systemctl(...args: string[]): Promise<string> {
  return runForOutput({ file: "systemctl", args }, { timeoutMs: TIMEOUT_MS });
}

function copyDropIn(source: string, path: string, [from, to]: [Side, Side]): void {
  putFile({ path, content: translate(readFileSync(source, "utf8"), from, to), mode: 0o644 });
}

/** Copies Interrex's drop-in and the operator's own, so that no reboot starts the new cluster past the agent. */
export function copyUnit(from: Side, to: Side): void {
  if (!isRedirected(from) || from.unit === to.unit) return;
  for (const name of readdirSync(dropIns(from)))
    if (name.endsWith(".conf") && name !== RETIRED)
      copyDropIn(join(dropIns(from), name), join(dropIns(to), name), [from, to]);
}

export async function handOverUnit(from: Side, to: Side): Promise<void> {
  if (!from.unit || !to.unit || from.unit === to.unit || !isRedirected(from) || !isRedirected(to)) return;
  putFile({ path: join(dropIns(from), RETIRED), content: RETIRED_TEXT, mode: 0o644 });
  rmSync(join(dropIns(to), RETIRED), { force: true });
  for (const path of SHARED_FILES) if (existsSync(path)) copyDropIn(path, path, [from, to]);
  await systemctl("daemon-reload");
  if (!to.cluster)
    for (const args of [
      ["enable", to.unit],
      ["disable", from.unit],
    ])
      await systemctl(...args);
  await systemctl("stop", from.unit);
  await systemctl("start", "--no-block", to.unit);
}

export async function removeUnit(side: Side): Promise<void> {
  if (!isRedirected(side)) return;
  rmSync(dropIns(side), { recursive: true });
  await systemctl("daemon-reload");
}
