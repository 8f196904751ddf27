/**
 * Detects other failover managers. Before adoption the agent reports whether one is active, and afterwards whether one
 * has come back. Spec: FOUND-13
 */
import type { MemberState, ServerView } from "#shared/core/member/state.ts";
import { MAX_TROUBLES } from "#shared/domain/messages.ts";
import type { HostWatch, OtherManager } from "#shared/domain/watch.ts";
import type { ServerConfig } from "../../config/config.ts";
import { problemReport } from "../../engine/engine.ts";
import { Deadline } from "../../os/deadline.ts";
import { findManager, isPaused, PATRONI, processesOf, programsRunning, remedyFor } from "../../os/managers.ts";

export const TAKE_OVER = "rex agent setup --take-over --apply";

/** Each check reads the name of every process on the host. */
const LOOK_EVERY_MS = { watched: 2_000, managed: 10_000 };

/** These managers can act from any host, and may run without acting. So a local process proves nothing either way. */
const FROM_ANYWHERE = [
  { name: "orchestrator", program: "orchestrator", remedy: "run `orchestrator-client -c disable-global-recoveries`" },
  { name: "MHA", program: "masterha_manager", remedy: "run `masterha_stop --conf=FILE`" },
  { name: "MaxScale", program: "maxscale", remedy: "turn off its monitor's auto_failover, auto_rejoin and enforce_*" },
  { name: "Pacemaker", program: "pacemakerd", remedy: "make it stop managing the server's resource" },
];

type Server = Pick<ServerConfig, "engine" | "data_directory" | "watch_only">;

interface Seen {
  manager: OtherManager;
  /** How a manager is present on this host, and how to disable it permanently. Null if there is none. */
  present: { how: string; remedy: string } | null;
}

const NOT_SEEN: Seen = { manager: { state: "unknown", name: "", remedy: "" }, present: null };

export function lookForManager({ engine, data_directory: dataDirectory }: Server, units?: string): Seen {
  const running = programsRunning();
  const found = engine === "postgres" ? findManager({ dataDirectory, units }, running) : null;
  if (found !== null) {
    const { title: name } = found.manager;
    const state = isPaused(found, dataDirectory) ? "paused" : "acting";
    const remedy = remedyFor(found);
    const how = found.processes.length === 0 ? "starts with the host" : state === "paused" ? "runs, paused" : "runs";
    return {
      manager: { state, name, remedy: `run ${found.manager === PATRONI ? "`patronictl pause --wait`" : remedy}` },
      present: { how: `${name} ${how}`, remedy },
    };
  }
  const other = FROM_ANYWHERE.find(({ program }) => processesOf(program, running).length > 0);
  if (other) return { manager: { state: "unknown", name: other.name, remedy: other.remedy }, present: null };
  return engine === "postgres" ? { manager: { state: "none", name: "", remedy: "" }, present: null } : NOT_SEEN;
}

export class ManagerWatch {
  readonly #server: Server;
  #seen = NOT_SEEN;
  #pause = new Deadline(0);

  constructor(server: Server) {
    this.#server = server;
  }

  /** Returns the report for the poll. An ordinary bootstrap does not wait for it. */
  report({ durable, live }: MemberState): HostWatch | undefined {
    const { watch_only: watchesOnly } = this.#server;
    if (durable.founded || (!watchesOnly && live.isWatched === false)) return undefined;
    const { manager, present } = this.#look(LOOK_EVERY_MS.watched);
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
    const isAtRest = (phase.kind === "open" || phase.kind === "closed") && phase.running === null;
    const { present } = isAtRest ? this.#look(LOOK_EVERY_MS.managed) : this.#seen;
    if (present === null) return view;
    const remedy = present.remedy.slice(0, MAX_TROUBLES.detail);
    const troubles = [{ ...problemReport("other-manager-back", present.how), remedy }, ...view.health.troubles];
    return { ...view, health: { ...view.health, troubles: troubles.slice(0, MAX_TROUBLES.count) } };
  }

  #look(everyMs: number): Seen {
    if (!this.#pause.isOver) return this.#seen;
    this.#pause = new Deadline(everyMs);
    try {
      this.#seen = lookForManager(this.#server);
    } catch {
      this.#seen = NOT_SEEN;
    }
    return this.#seen;
  }
}
