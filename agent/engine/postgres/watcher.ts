/** Watches a PostgreSQL server that another tool manages, without changing it. */
import { SpaceWatch } from "../space.ts";
import { ConditionMonitor, BEFORE_BOOTSTRAP } from "../conditions.ts";
import type { Engine } from "../engine.ts";
import { rejectAsWatchOnly, makeWatchOnlyEngine } from "../watcher.ts";
import { checkServer } from "./check/check.ts";
import { POSTGRES_CONDITIONS } from "./conditions.ts";
import type { ConnectionTarget } from "./connection/connection.ts";
import { assertOptions, serverDirectories, type PostgresOptions } from "./options.ts";
import { Probe } from "./probe/probe.ts";
import { readProfile } from "./probe/profile.ts";
import { localTarget } from "./server/targets.ts";
import { readMajorVersion } from "./server/version.ts";

const REFUSED_ACTIONS = {
  sync: rejectAsWatchOnly,
  follow: rejectAsWatchOnly,
  freeze: rejectAsWatchOnly,
  settle: rejectAsWatchOnly,
  reload: rejectAsWatchOnly,
  terminateReaders: rejectAsWatchOnly,
  makeWait: rejectAsWatchOnly,
};

export function postgresWatcher(options: PostgresOptions): Engine {
  assertOptions(options);
  const { dataDirectory, stateDirectory, applicationName: member, probeTimeoutMs: timeoutMs } = options;
  const checkTarget = localTarget(options, "interrex-check");
  return makeWatchOnlyEngine((onLost) => {
    const target = readOnly(localTarget(options, "interrex-probe"));
    const probe = new Probe({ dataDirectory, target, timeoutMs, onLost, mayCommit: false });
    const getFacts = () => probe.facts && { ...probe.facts, member };
    const survey = async () => getFacts() ?? Promise.reject(new Error("the server has not answered"));
    const conditions = new ConditionMonitor({
      table: POSTGRES_CONDITIONS,
      actions: REFUSED_ACTIONS,
      probeFacts: getFacts,
      survey,
      isIdle: () => true,
    });
    const space = new SpaceWatch(stateDirectory);
    const observe = async () => {
      const observation = space.annotate(await probe.observe(), serverDirectories(dataDirectory));
      // The tool that manages the server sets `synchronous_standby_names`, so that is not a problem here.
      const troubles = observation.health.troubles.filter(({ code }) => code !== "own-standby-names");
      return { ...observation, health: { ...observation.health, troubles } };
    };
    return {
      endpoint: { host: options.listenHost, port: options.port },
      observe: () => conditions.observe(observe, () => BEFORE_BOOTSTRAP),
      forget: () => probe.forget(),
      check: (among) => checkServer(options, readOnly(checkTarget), among),
      // This connection is not made read-only. It reads the server's settings for comparison with other members, and
      // that option would hide the server's own default.
      readProfile: (ms) => readProfile(checkTarget, { options, major: readMajorVersion(dataDirectory), ms }),
      close: () => probe.close(),
    };
  });
}

function readOnly(target: ConnectionTarget): ConnectionTarget {
  return { ...target, options: () => `${target.options?.() ?? ""} -c default_transaction_read_only=on` };
}
