/**
 * Watches a MariaDB or MySQL server that somebody else manages. It tries no commit, and logs in with no account of the
 * operator's that it was not given. Spec: FOUND-13
 */
import type { Endpoint } from "#shared/domain/messages.ts";
import { SpaceWatch } from "../space.ts";
import { BEFORE_BOOTSTRAP } from "../conditions.ts";
import type { Engine } from "../engine.ts";
import { rejectAsWatchOnly, makeWatchOnlyEngine } from "../watcher.ts";
import { watchConditions } from "./conditions/watch.ts";
import { withConnection } from "./connection/connection.ts";
import { localTarget, remoteTarget } from "./connection/targets.ts";
import type { Dialect } from "./dialect.ts";
import { assertOptions, type BinlogOptions } from "./options.ts";
import { PendingSettings } from "./probe/pending-settings.ts";
import { Probe } from "./probe/probe.ts";
import { readProfile } from "./probe/profile.ts";
import { keepMetadataInMemory, serverDirectories } from "./server/metadata.ts";

export function binlogWatcher(options: BinlogOptions, dialect: Dialect): Engine {
  assertOptions(options);
  const { dataDirectory, stateDirectory } = options;
  keepMetadataInMemory(dataDirectory);
  const takesKey = dialect.engine === "mysql";
  const own = localTarget(options, takesKey);
  const remote = (server: Endpoint) => remoteTarget(server, options, { takesKey });
  const endpoint = { host: options.listenHost, port: options.port };
  return makeWatchOnlyEngine((onLost) => {
    const probe = new Probe({
      dialect,
      member: options.applicationName,
      dataDirectory,
      pending: new PendingSettings(options, dialect),
      target: own,
      remote,
      timeoutMs: options.probeTimeoutMs,
      onLost,
      tasks: { isIdle: true, lastTaskEndMs: 0 },
      isWatched: true,
    });
    const conditions = watchConditions({
      dialect,
      options,
      probe,
      isAtRest: () => true,
      withExtraConnection: (use) => withConnection(own, (connection) => use((sql) => connection.query(sql))),
      means: { run: rejectAsWatchOnly, follow: rejectAsWatchOnly, wake: rejectAsWatchOnly },
    });
    const space = new SpaceWatch(stateDirectory);
    const observe = async () => space.annotate(await probe.observe(), serverDirectories(dataDirectory));
    return {
      endpoint,
      observe: () => conditions.observe(observe, () => BEFORE_BOOTSTRAP),
      forget: () => probe.forget(),
      check: (among) => dialect.check(options, { own, replicator: remote(endpoint), among }),
      readProfile: (ms) => withConnection(own, (connection) => readProfile(connection, dialect.engine, ms)),
      close: () => probe.close(),
    };
  });
}
