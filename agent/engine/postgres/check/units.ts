/** Checks that no systemd unit starts or stops the server. Only the agent may do so. */
import { readOrEmpty } from "#shared/io/read-file.ts";
import { failing, type Requirement, timedOut, type CheckFinding, warning, passing } from "../../requirements.ts";
import { readSystemdUnit } from "../../../os/processes.ts";
import { findPackagedCluster } from "../files/packaging.ts";
import { tryFindPostmaster } from "../host/postmaster.ts";
import { runQuick, PROGRAM_TIMED_OUT } from "../../../os/programs.ts";

const COMMAND_TIMEOUT_MS = 2_000;

export const UNIT_REQUIREMENTS: Requirement<{ dataDirectory: string }>[] = [
  {
    code: "unit-restarts",
    line: "no restarting unit",
    must: "no systemd unit restarts the server, or ends it with the agent",
    async evaluate({ dataDirectory }) {
      const pid = tryFindPostmaster(dataDirectory)?.pid;
      const unit = pid && readSystemdUnit(pid);
      if (!unit) return passing("the server is not run by a service unit, or is down");
      const properties = await readUnitProperties(unit);
      return properties ? checkServerUnit(unit, pid, properties) : timedOut("systemctl");
    },
  },
  {
    code: "unit-starts",
    line: "no unit that starts it",
    must: "no unit starts the server at boot, where it would accept writes before an agent can say whether it may",
    setup: "meets",
    async evaluate({ dataDirectory }) {
      const cluster = findPackagedCluster(dataDirectory);
      if (cluster === null) return [];
      const unit = `postgresql@${cluster.version}-${cluster.name}.service`;
      const mode = readStartMode(cluster.configFile.replace(/postgresql\.conf$/, "start.conf"));
      if (mode !== "auto") return passing(`start.conf of ${cluster.version} ${cluster.name} says ${mode}`);
      const properties = await readUnitProperties(unit);
      if (!properties) return timedOut("systemctl");
      const { LoadState: state, DropInPaths: dropIns = "" } = properties;
      if (state === "masked") return passing(`${unit} is masked`);
      if (dropIns.includes("interrex")) return passing(`${unit} asks the agent`);
      const found = `${unit} still starts PostgreSQL at boot and in package upgrades. After the bootstrap only the agent may`;
      return warning(found, "rex agent setup --apply, when the dataservice is bootstrapped");
    },
  },
];

/** Checks the unit that the postmaster runs in. `properties` is the output of `systemctl show`, and may be empty. */
export function checkServerUnit(unit: string, postmaster: number, properties: Record<string, string>): CheckFinding {
  const { Restart: restart = "", KillMode: killMode = "", MainPID: main = "" } = properties;
  if (restart === "")
    return warning(`${unit} runs the server, and may restart it: that cannot be seen here`, `systemctl cat ${unit}`);
  const edit = (line: string) => `systemctl edit ${unit}, with these two lines: [Service] and ${line}`;
  if (main === String(postmaster)) {
    if (restart === "no") return passing(`${unit} does not restart the server`);
    return failing(`${unit} has Restart=${restart}, and the agent starts the server`, edit("Restart=no"));
  }
  // A server that the agent has started belongs to the agent's unit, and must outlive a restart of that unit.
  if (killMode === "process" || killMode === "none") return passing(`${unit} leaves the server alone when it ends`);
  return failing(`${unit} has KillMode=${killMode}: a restart of that unit ends the server`, edit("KillMode=process"));
}

/** Reads `start.conf` as Debian's tools do: a file that names no mode means `auto`. */
function readStartMode(path: string): string {
  return /^\s*(auto|manual|disabled)\b/m.exec(readOrEmpty(path))?.[1] ?? "auto";
}

/** Returns no properties if systemd is not available, and null if `systemctl` times out. */
async function readUnitProperties(unit: string): Promise<Record<string, string> | null> {
  const args = ["show", "--property=Restart,KillMode,MainPID,LoadState,DropInPaths", unit];
  const { ok, how, stdout } = await runQuick({ file: "systemctl", args }, { timeoutMs: COMMAND_TIMEOUT_MS });
  if (how === PROGRAM_TIMED_OUT) return null;
  return ok ? Object.fromEntries(stdout.split("\n").map((line) => line.split("=", 2) as [string, string])) : {};
}
