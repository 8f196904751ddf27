/** Checks what the agent needs of its host: programs, a high scheduling priority, and a directory for its state. */
import { accessSync, constants, existsSync, readFileSync, statfsSync } from "node:fs";
import { getPriority } from "node:os";
import { dirname, join } from "node:path";
import type { AgentConfig } from "../../config/config.ts";
import {
  withSubject,
  failing,
  getErrorMessage,
  type Requirement,
  type CheckFinding,
  warning,
  passing,
} from "../../engine/requirements.ts";
import { findRunningAgent } from "../../os/lock.ts";
import { StateFile } from "../../member/state/state-file.ts";
import { pluralize } from "#shared/domain/plural.ts";

/** The free space that the agent's state file needs. Two copies of the file exist while it is written. */
const MIN_FREE_BYTES = 1_048_576;
const CAP_SYS_NICE = 23n;

export const CONFIGURATION: Requirement<AgentConfig> = {
  code: "configuration-file",
  line: "configuration file",
  must: "the agent's configuration file has no fault, and is the one that the agent runs with",
  evaluate: ({ warnings }) => warnings.map(({ found, remedy }) => warning(found, remedy)),
};

export const PRIORITY: Requirement<AgentConfig> = {
  code: "agent-priority",
  line: "priority of the agent",
  must: "the agent may raise its priority, so that it renews its lease when the host is busiest",
  evaluate({ server }) {
    // A router holds no lease, and runs without root.
    if (!server) return [];
    if (canRaisePriority()) return passing("it has priority over other processes");
    const found = "this account may not raise the agent's priority: on a busy host a lease may run out";
    return warning(found, "run it as root, or with AmbientCapabilities=CAP_SYS_NICE in its unit");
  },
};

export const HOST: Requirement<AgentConfig>[] = [
  {
    code: "programs",
    line: "program *",
    must: "`flock` and `getent` are installed, and `setpriv` for `run_as`",
    evaluate({ server }) {
      const needed = {
        flock: "util-linux",
        getent: "the programs of glibc (libc-bin, or glibc-common)",
        ...(server?.run_as !== undefined && { setpriv: "util-linux" }),
      };
      const directories = (process.env["PATH"] ?? "").split(":");
      return Object.entries(needed)
        .filter(([program]) => !directories.some((directory) => existsSync(join(directory, program))))
        .map(([program, packageName]) => withSubject(program, failing("it is not there", `install ${packageName}`)));
    },
  },
  PRIORITY,
  {
    code: "state-directory",
    line: "state directory",
    must: "`state_directory` is this agent's own, can be written, and has room",
    evaluate: checkStateDirectory,
  },
];

/** Whether this process already has a raised priority, or has CAP_SYS_NICE to raise it. */
function canRaisePriority(): boolean {
  const capabilities = /^CapEff:\s*([0-9a-f]+)$/m.exec(readFileSync("/proc/self/status", "utf8"))?.[1] ?? "0";
  return getPriority() < 0 || ((BigInt(`0x${capabilities}`) >> CAP_SYS_NICE) & 1n) === 1n;
}

function checkStateDirectory(config: AgentConfig): CheckFinding {
  const directory = config.state_directory;
  try {
    const existing = existsSync(directory) ? directory : dirname(directory);
    accessSync(existing, constants.W_OK | constants.R_OK);
    const state = existsSync(directory) ? new StateFile(directory).read() : null;
    if (state && (state.host !== config.host || state.dataservice !== config.dataservice)) {
      return failing(`${directory} belongs to '${state.host}@${state.dataservice}'`, "give this agent its own");
    }
    const { bavail, bsize } = statfsSync(existing);
    if (bavail * bsize < MIN_FREE_BYTES) {
      const found = `${existing} has ${Math.floor((bavail * bsize) / 1_024)} KiB left: an agent that cannot save its state accepts no commands`;
      return failing(found, "free some space on its disk");
    }
    const used = state ? `${directory}, started ${pluralize(state.startCount, "time")}` : `${directory}, not used yet`;
    const running = existsSync(directory) ? findRunningAgent(directory) : null;
    return passing(
      running === null ? used : `${used}; its agent runs (${running}): another one would wait for its end`,
    );
  } catch (error) {
    return failing(getErrorMessage(error));
  }
}
