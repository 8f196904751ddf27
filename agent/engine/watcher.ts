/**
 * The engine of an agent in watch-only mode. It consists of a probe and has no driver, so nothing in it can change the
 * server. Spec: FOUND-13
 */
import type { Engine, EngineHint, EngineOutcome, Observation } from "./engine.ts";
import { formatFinding, type EngineCheck } from "./requirements.ts";

export interface ServerObserver extends Pick<Engine, "endpoint" | "check" | "readProfile"> {
  observe(): Promise<Observation>;
  /** Discards everything cached about the data directory, so that it is not reported again. */
  forget(): void;
  close(): void;
}

/** Stands in for the actions that restore a condition, which are never used before the bootstrap. */
export const rejectAsWatchOnly = (): Promise<never> => Promise.reject(new Error("this agent only watches"));

const refused = async (): Promise<EngineOutcome> => ({
  ok: false,
  code: "only-watches",
  detail: "this agent only watches: server.watch_only is set",
});

/** `makeObserver` receives the callback for when the server closes the probe's connection. */
export function makeWatchOnlyEngine(makeObserver: (onLost: () => void) => ServerObserver): Engine {
  const listeners = new Set<(hint: EngineHint) => void>();
  let wasLost = false;
  const observer = makeObserver(() => {
    wasLost = true;
    for (const listener of listeners) listener("server-lost");
  });
  return {
    endpoint: observer.endpoint,
    async observe() {
      const observation = await observer.observe();
      if (!wasLost || observation.report.state !== "running") return observation;
      // The other manager may have rewound or replaced the data while the connection was down.
      wasLost = false;
      observer.forget();
      return observer.observe();
    },
    onHint: (listener) => void listeners.add(listener),
    check: async (among) => (await observer.check(among)).map(adaptCheckForWatchOnly),
    readProfile: (deadlineMs) => observer.readProfile(deadlineMs),
    close: async () => {
      listeners.clear();
      observer.close();
    },
    start: refused,
    adopt: refused,
    promote: refused,
    follow: refused,
    freeze: refused,
    fence: refused,
    awaitOldProcesses: refused,
    prepareStop: refused,
    blockSessions: refused,
    unblockSessions: refused,
    probeUpstream: refused,
    tryLogin: async () => ({ isReached: false }),
    rebuild: refused,
    provision: refused,
    restart: refused,
    sync: refused,
    takeTail: refused,
    readTail: rejectAsWatchOnly,
    cancelCopy: () => {},
    keepLog: () => {},
    expectDegrade: () => {},
  };
}

/** The checks that find another failover manager. In watch-only mode one is expected, so they count as passed. */
const EXPECTED = new Set(["other-manager", "other-managers-library"]);
/**
 * The checks that `rex agent setup --take-over` fixes itself. They count as passed, so that the operator does not fix
 * them by hand.
 */
const MET_BY_TAKEOVER = new Set([
  "interrex-service",
  "replication-account",
  "rebuild",
  "rewinding-from",
  "rewind-rights",
  "superuser",
  "rights-of-the-agent",
]);

/**
 * Returns another remedy for the checks of synchronous replication, whose usual remedy would undo the other manager's
 * settings. Returns undefined for all other checks.
 */
function adaptRemedy({ code, remedy }: EngineCheck): string | undefined {
  if (code !== "own-standby-names" && code !== "own-semi-sync") return undefined;
  const command = /rex set durability sync \d+/.exec(remedy ?? "")?.[0] ?? "rex set durability sync 1";
  return `leave it to the manager that sets it. To keep commits synchronous after the takeover: ${command}`;
}

/** Rewrites a line of `rex agent --check` for watch-only mode. */
export function adaptCheckForWatchOnly(check: EngineCheck): EngineCheck {
  const { code, level, setup, found } = check;
  const remedy = level === "ok" ? undefined : adaptRemedy(check);
  if (remedy !== undefined) return { ...check, remedy };
  // A missing replication password also counts as fixed by the takeover, because the primary has none until the
  // takeover creates the login `interrex`.
  const isMet =
    MET_BY_TAKEOVER.has(code) ||
    setup === "meets" ||
    (code === "streaming-from" && formatFinding(check).includes("password_file"));
  if (level === "ok" || !(EXPECTED.has(code) || isMet)) return check;
  const { remedy: _remedy, ...line } = check;
  const why = EXPECTED.has(code) ? "Interrex only watches" : "`rex agent setup --take-over` sees to that";
  return { ...line, ok: true, level: "ok", found: `${found}; ${why}` };
}
