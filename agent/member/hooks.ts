/**
 * Runs the operator's hook when the role of this host's server changes. Nothing waits for the hook.
 *
 * A hook only observes, and cannot veto a promotion or fence a server: a script can hang, and on a failed host it does
 * not run at all. For that reason a virtual IP address is left to keepalived. A hook is not killed when the role
 * changes again, which would leave its work half done, and is not retried, because the agent cannot know what a failed
 * run has done. Spec: ROLE-1
 */
import { PassThrough } from "node:stream";
import type { Logger } from "pino";
import { checkPrimary, findStandbyProblem } from "#shared/core/member/health-checks.ts";
import { getReceiver } from "#shared/core/member/poll.ts";
import type { MemberState, ServerView } from "#shared/core/member/state.ts";
import type { Clocks } from "#shared/domain/clocks.ts";
import type { AgentConfig } from "../config/config.ts";
import { commandAs } from "../os/account.ts";
import { readClocks } from "../os/clocks.ts";
import { Deadline } from "../os/deadline.ts";
import { run } from "../os/programs.ts";
import { MAX_HEALTH_REPORT } from "#shared/domain/wire/limits.ts";

type Role = "primary" | "replica" | "none" | "unknown";
type HookOptions = NonNullable<AgentConfig["hooks"]> & Pick<AgentConfig, "dataservice" | "host">;

const MAX_LOGGED_CHARS = 2_000;
/**
 * A shell starts the hook, because `spawn` would block the agent if the hook's file system hangs. The shell also leaves
 * a watcher that kills the process group when stdin closes, as it does when the agent dies. Otherwise a killed agent's
 * hook could finish after the next agent's hook.
 */
const LAUNCHER = 'exec 3<&0 </dev/null; ( (read -r _ <&3; kill -KILL 0) & ); exec "$@" 3<&-';

/**
 * Computes the role to pass to the hook. `before` is the previous result. While the server is in transition
 * (`isUndecided`), a replica keeps its role, and a newly started agent keeps "unknown". The exception is a new agent
 * whose member has no upstream and is not being promoted: that may be an old primary, whose hook has not yet been told
 * that it lost the role.
 */
export function computeRole(state: MemberState, clocks: Clocks, before: Role): Role {
  const { kind } = state.phase;
  if (kind === "observing") return "unknown";
  if (checkPrimary(state, clocks).isOk) return "primary";
  const mustWait = before === "unknown" && (kind === "opening" || state.durable.upstream !== null);
  if (isUndecided(state) && (before === "replica" || mustWait)) return before;
  const isFollowing = before === "replica" || getReceiver(state).state !== "none";
  return isFollowing && findStandbyProblem(state) === null ? "replica" : "none";
}

/** Whether the server is being made writable, is being pointed at a primary, or has not responded to a probe. */
function isUndecided({ phase, live }: MemberState): boolean {
  if (phase.kind !== "closed") return phase.kind === "opening";
  return phase.running?.kind === "follow" || live.view.report.state === "unresponsive";
}

/** Runs the hook for each change of role, one run at a time. Spec: ROLE-1 */
export class RoleHook {
  readonly #options: HookOptions;
  readonly #log: Pick<Logger, "info" | "error">;
  #observed: Role = "unknown";
  #announced: Role = "unknown";
  /** While the hook runs, only the newest change is queued. */
  #pending: { role: Role; epoch: number } | null = null;
  #isRunning = false;
  #failure: string | null = null;

  constructor(options: HookOptions, log: Pick<Logger, "info" | "error">) {
    this.#options = options;
    this.#log = log;
  }

  observe(state: MemberState): void {
    const role = computeRole(state, readClocks(), this.#observed);
    if (role !== "unknown") this.announce(role, state.durable.epochSeen);
  }

  announce(role: Role, epoch: number): void {
    if (role === this.#observed) return;
    this.#observed = role;
    this.#pending = { role, epoch };
    // Deferred, so that the effects of the step that changed the role run first.
    setImmediate(() => void this.#runPending());
  }

  /**
   * Adds the last run's failure to the server's health. The hook's output is not included, because it may contain
   * secrets.
   */
  withFailure(view: ServerView): ServerView {
    if (this.#failure === null) return view;
    const troubles = [...view.health.troubles, { code: "hook-failed" as const, detail: this.#failure }];
    return { ...view, health: { ...view.health, troubles: troubles.slice(0, MAX_HEALTH_REPORT.count) } };
  }

  async #runPending(): Promise<void> {
    if (this.#isRunning || this.#pending === null) return;
    const { role, epoch } = this.#pending;
    const { on_role_change: program, timeout_ms: timeoutMs, dataservice, host } = this.#options;
    const forcedEnv = {
      INTERREX_ROLE: role,
      INTERREX_PREVIOUS_ROLE: this.#announced,
      INTERREX_DATASERVICE: dataservice,
      INTERREX_HOST: host,
      INTERREX_EPOCH: String(epoch),
    };
    this.#pending = null;
    this.#announced = role;
    this.#isRunning = true;
    const args = ["-c", LAUNCHER, "hook", program, "on_role_change", role, dataservice];
    const { ok, how, output } = await run({
      command: () => commandAs(null, { path: "/bin/sh", args, defaultEnv: {}, fileEnv: {}, forcedEnv }),
      workingDirectory: "/",
      stdin: new PassThrough(),
      deadline: new Deadline(timeoutMs),
    });
    this.#isRunning = false;
    this.#failure = ok ? null : `role ${role}: ${how}`.slice(0, MAX_HEALTH_REPORT.detail);
    const facts = { program, role, how, output: output.trim().slice(-MAX_LOGGED_CHARS) };
    if (ok) this.#log.info(facts, "the hook has run");
    else this.#log.error(facts, "the hook has failed");
    void this.#runPending();
  }
}
