/** Watches a PostgreSQL server that another tool manages, without changing it. */
import { SpaceWatch } from "../space.ts";
import { Conditions, UNFOUNDED } from "../conditions.ts";
import type { Engine } from "../engine.ts";
import { refuse, watcher } from "../watcher.ts";
import { checkServer } from "./check/check.ts";
import { POSTGRES_CONDITIONS } from "./conditions.ts";
import type { ConnectionTarget } from "./connection/connection.ts";
import { assertOptions, serverDirectories, type PostgresOptions } from "./options.ts";
import { Probe } from "./probe/probe.ts";
import { readProfile } from "./probe/profile.ts";
import { localTarget } from "./server/targets.ts";
import { majorOfCluster } from "./server/version.ts";

const NO_MEANS = {
  sync: refuse,
  follow: refuse,
  freeze: refuse,
  settle: refuse,
  reload: refuse,
  terminateReaders: refuse,
};

export function postgresWatcher(options: PostgresOptions): Engine {
  assertOptions(options);
  const { dataDirectory, stateDirectory, applicationName: member, probeTimeoutMs: timeoutMs } = options;
  const forCheck = localTarget(options, "interrex-check");
  return watcher((onLost) => {
    const target = readOnly(localTarget(options, "interrex-probe"));
    const probe = new Probe({ dataDirectory, target, timeoutMs, onLost, mayCommit: false });
    const look = () => probe.facts && { ...probe.facts, member };
    const survey = async () => look() ?? Promise.reject(new Error("the server has not answered"));
    const conditions = new Conditions({
      table: POSTGRES_CONDITIONS,
      means: NO_MEANS,
      look,
      survey,
      isAtRest: () => true,
    });
    const space = new SpaceWatch(stateDirectory);
    const observe = async () => {
      const seen = space.after(await probe.observe(), serverDirectories(dataDirectory));
      // The tool that manages the server sets `synchronous_standby_names`, so that is not a problem here.
      const troubles = seen.health.troubles.filter(({ code }) => code !== "own-standby-names");
      return { ...seen, health: { ...seen.health, troubles } };
    };
    return {
      endpoint: { host: options.listenHost, port: options.port },
      observe: () => conditions.observe(observe, () => UNFOUNDED),
      forget: () => probe.forget(),
      check: (among) => checkServer(options, readOnly(forCheck), among),
      // The profile compares session defaults, so this connection must not override them with read-only mode.
      readProfile: (ms) => readProfile(forCheck, { options, major: majorOfCluster(dataDirectory), ms }),
      close: () => probe.close(),
    };
  });
}

function readOnly(target: ConnectionTarget): ConnectionTarget {
  return { ...target, options: () => `${target.options?.() ?? ""} -c default_transaction_read_only=on` };
}
