/**
 * Detects other failover managers. Before adoption the agent reports whether one is active, and afterwards whether one
 * has come back. Spec: FOUND-13
 */
import type { MemberState, ServerView } from "#shared/core/member/state.ts";
import type { ServerConfig } from "../../config/config.ts";
import { problemReport } from "../../engine/engine.ts";
import { Deadline } from "../../os/deadline.ts";
import {
  findManager,
  isPaused,
  PATRONI,
  filterByProgram,
  listCandidateProcesses,
  formatManagerRemedy,
} from "../../os/managers.ts";
import { MAX_HEALTH_REPORT } from "#shared/domain/wire/limits.ts";
import type { HostWatch, OtherManager } from "#shared/domain/messages.ts";

export const TAKE_OVER = "rex agent setup --take-over --apply";

/** Each check reads the name of every process on the host. */
const CHECK_INTERVAL_MS = { watched: 2_000, managed: 10_000 };

/** These managers can act from any host, and may run without acting. So a local process proves nothing either way. */
const REMOTE_MANAGERS = [
  { name: "orchestrator", program: "orchestrator", remedy: "run `orchestrator-client -c disable-global-recoveries`" },
  { name: "MHA", program: "masterha_manager", remedy: "run `masterha_stop --conf=FILE`" },
  { name: "MaxScale", program: "maxscale", remedy: "turn off its monitor's auto_failover, auto_rejoin and enforce_*" },
  { name: "Pacemaker", program: "pacemakerd", remedy: "make it stop managing the server's resource" },
];

type WatchedServer = Pick<ServerConfig, "engine" | "data_directory" | "watch_only">;

interface ManagerDetection {
  manager: OtherManager;
  /** How a manager is present on this host, and how to disable it permanently. Null if there is none. */
  present: { how: string; remedy: string } | null;
}

const NOT_DETECTED: ManagerDetection = { manager: { state: "unknown", name: "", remedy: "" }, present: null };

export function detectManager(
  { engine, data_directory: dataDirectory }: WatchedServer,
  units?: string,
): ManagerDetection {
  const running = listCandidateProcesses();
  const found = engine === "postgres" ? findManager({ dataDirectory, units }, running) : null;
  if (found !== null) {
    const { title: name } = found.manager;
    const state = isPaused(found, dataDirectory) ? "paused" : "acting";
    const remedy = formatManagerRemedy(found);
    const how = found.processes.length === 0 ? "starts with the host" : state === "paused" ? "runs, paused" : "runs";
    return {
      manager: { state, name, remedy: `run ${found.manager === PATRONI ? "`patronictl pause --wait`" : remedy}` },
      present: { how: `${name} ${how}`, remedy },
    };
  }
  const other = REMOTE_MANAGERS.find(({ program }) => filterByProgram(program, running).length > 0);
  if (other) return { manager: { state: "unknown", name: other.name, remedy: other.remedy }, present: null };
  return engine === "postgres" ? { manager: { state: "none", name: "", remedy: "" }, present: null } : NOT_DETECTED;
}

export class ManagerWatch {
  readonly #server: WatchedServer;
  #detection = NOT_DETECTED;
  #pause = new Deadline(0);

  constructor(server: WatchedServer) {
    this.#server = server;
  }

  /**
   * Returns the poll's report on other managers, and on what this host lacks for `rex adopt`. Undefined once the member
   * is bootstrapped, or if the dataservice is not watched. An ordinary bootstrap does not wait for this report.
   */
  report({ durable, live }: MemberState): HostWatch | undefined {
    const { watch_only: watchesOnly } = this.#server;
    if (durable.founded || (!watchesOnly && live.isWatched === false)) return undefined;
    const { manager, present } = this.#check(CHECK_INTERVAL_MS.watched);
    if (watchesOnly) return { manager, lacks: [`Its agent only watches: run \`${TAKE_OVER}\` there`] };
    const isInTheWay = present !== null && live.isWatched === true;
    return { manager, lacks: isInTheWay ? [`${present.how}: run \`${TAKE_OVER}\` there`] : [] };
  }

  /**
   * Adds a problem if another manager has come back. No check runs during a task, because clients may be waiting for
   * the task.
   */
  withTrouble(view: ServerView, { durable, phase }: MemberState): ServerView {
    if (!durable.founded || this.#server.engine !== "postgres") return view;
    const isIdle = (phase.kind === "open" || phase.kind === "closed") && phase.running === null;
    const { present } = isIdle ? this.#check(CHECK_INTERVAL_MS.managed) : this.#detection;
    if (present === null) return view;
    const remedy = present.remedy.slice(0, MAX_HEALTH_REPORT.detail);
    const troubles = [{ ...problemReport("other-manager-back", present.how), remedy }, ...view.health.troubles];
    return { ...view, health: { ...view.health, troubles: troubles.slice(0, MAX_HEALTH_REPORT.count) } };
  }

  #check(everyMs: number): ManagerDetection {
    if (!this.#pause.isExpired) return this.#detection;
    this.#pause = new Deadline(everyMs);
    try {
      this.#detection = detectManager(this.#server);
    } catch {
      this.#detection = NOT_DETECTED;
    }
    return this.#detection;
  }
}
