/** Whether anything else may start the server, or end it: only the agent may. */
import { readFileSync } from "node:fs";
import type { EngineCheck } from "../../engine.ts";
import { failing, warning, well } from "../../check-result.ts";
import { unitOf } from "../../../os/processes.ts";
import { packagedCluster } from "../files/packaging.ts";
import { postmasterSeen } from "../host/postmaster.ts";
import { askProgram } from "../../../os/programs.ts";

const COMMAND_TIMEOUT_MS = 2_000;
const NAME = "no restarting unit";
export async function unitChecks(dataDirectory: string): Promise<EngineCheck[]> {
  const postmaster = postmasterSeen(dataDirectory)?.pid ?? null;
  return [await checkRestart(postmaster), ...(await checkStart(dataDirectory))];
}

async function checkRestart(postmaster: number | null): Promise<EngineCheck> {
  const unit = postmaster === null ? null : unitOf(postmaster);
  if (unit === null || postmaster === null) {
    return well(NAME, "the server is not run by a service unit, or is down");
  }
  return judgeUnit(unit, postmaster, await propertiesOf(unit));
}

/** `properties`: as `systemctl show` prints them; empty where it prints nothing. */
export function judgeUnit(unit: string, postmaster: number, properties: Record<string, string>): EngineCheck {
  const { Restart: restart = "", KillMode: killMode = "", MainPID: main = "" } = properties;
  if (restart === "") {
    return warning(
      NAME,
      `${unit} runs the server, and may restart it: that cannot be seen here`,
      `systemctl cat ${unit}`,
    );
  }
  const edit = (line: string) => `systemctl edit ${unit}, with these two lines: [Service] and ${line}`;
  if (main === String(postmaster)) {
    if (restart === "no") return well(NAME, `${unit} does not restart the server`);
    return failing(NAME, `${unit} has Restart=${restart}, and the agent starts the server`, edit("Restart=no"));
  }
  // A server that the agent has started belongs to the agent's unit, and must outlive a restart of that unit.
  if (killMode === "process" || killMode === "none") return well(NAME, `${unit} leaves the server alone when it ends`);
  return failing(
    NAME,
    `${unit} has KillMode=${killMode}: a restart of the agent ends the server`,
    edit("KillMode=process"),
  );
}

/** A server that is started at boot accepts writes before any agent can say whether it may. */
async function checkStart(dataDirectory: string): Promise<EngineCheck[]> {
  const name = "no unit that starts it";
  const cluster = packagedCluster(dataDirectory);
  if (cluster === null) return [];
  const unit = `postgresql@${cluster.version}-${cluster.name}.service`;
  const word = startWord(cluster.configFile.replace(/postgresql\.conf$/, "start.conf"));
  if (word !== "auto") return [well(name, `start.conf of ${cluster.version} ${cluster.name} says ${word}`)];
  const { LoadState: state, DropInPaths: dropIns = "" } = await propertiesOf(unit);
  if (state === "masked") return [well(name, `${unit} is masked`)];
  if (dropIns.includes("interrex")) return [well(name, `${unit} asks the agent`)];
  return [
    warning(
      name,
      `${unit} still starts PostgreSQL at boot and in package upgrades. After the bootstrap only the agent may`,
      "rex agent setup --apply, when the dataservice is bootstrapped",
    ),
  ];
}

/** As Debian's tools read it: a file without such a word means `auto`. */
function startWord(path: string): string {
  try {
    return /^\s*(auto|manual|disabled)\b/m.exec(readFileSync(path, "utf8"))?.[1] ?? "auto";
  } catch {
    return "auto";
  }
}

/** Empty where there is no systemd. */
async function propertiesOf(unit: string): Promise<Record<string, string>> {
  const words = ["show", "--property=Restart,KillMode,MainPID,LoadState,DropInPaths", unit];
  const { ok, stdout } = await askProgram({ file: "systemctl", args: words }, { timeoutMs: COMMAND_TIMEOUT_MS });
  return ok ? Object.fromEntries(stdout.split("\n").map((line) => line.split("=", 2) as [string, string])) : {};
}
