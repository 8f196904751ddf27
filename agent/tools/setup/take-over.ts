/** `rex agent setup --take-over`: prepares a watch-only host for `rex adopt`. Spec: FOUND-14 */
import { DEFAULT_REPLICATION_USER } from "../../engine/configuration.ts";
import { readConfigured, readToken } from "./config-files.ts";
import { planStopManager } from "./former-manager.ts";
import { readState } from "./guards.ts";
import type { Host } from "./host.ts";
import { hasRoomForCopy, getReplicationPassword, beforeSetup } from "./join.ts";
import type { SetupOptions } from "./server.ts";
import { findServer, planSetup } from "./setup.ts";
import { getSoftware } from "./software.ts";
import { fetchHostView } from "./trial.ts";
import { isWatching } from "./watch.ts";
import { SetupError } from "../../os/file-changes.ts";
import { formatTasks } from "./tasks.ts";
import type { Plan } from "./changes.ts";

/** Inspects the host and plans the takeover. Changes nothing. */
export async function planTakeOver(host: Host, options: SetupOptions): Promise<Plan> {
  const configured = readConfigured(host);
  if (configured === null)
    throw new SetupError(["this host has no agent that watches: run `rex agent setup --join --apply` first"]);
  const detected = await findServer(host, options, configured);
  if (detected === null || readState(configured)?.founded === true) return planSetup(host, options);
  const { server } = detected;
  const software = getSoftware(server);
  const stopManager = planStopManager(host, server);
  // A host that was already taken over needs only an ordinary setup. But if the former manager has run again since, it
  // has rewritten its rules, and the takeover is repeated.
  if (!isWatching(configured) && stopManager.length === 0) return planSetup(host, options);
  if (detected.facts.role === "down")
    throw new SetupError([`${software.title} ${server.name} is down: have it started, then run this command again`]);
  const view = await fetchHostView(host, configured, readToken(host, options));
  const isPrimary = detected.facts.role === "primary";
  // Refuse a writable server other than the dataservice's primary, because setup would create the replication account
  // on both.
  if (isPrimary && view.watched === true && view.primary !== view.host) {
    throw new SetupError([
      `${software.title} ${server.name} accepts writes, and is not the one primary that the dataservice sees. Nothing was changed.`,
      "`rex ls` shows which servers are writable. Make each replica read-only, then run this command again.",
    ]);
  }
  // If setup cannot log in to the server, `arrange` below throws an error that says what to do.
  const inherited = detected.facts.queryError === null ? await software.inherit?.(host, detected, view) : null;
  const found = { server, facts: { ...detected.facts, ...(inherited && { passwordFile: inherited.passwordFile }) } };
  const arranged = await software.arrange(host, found, {
    member: view.host,
    address: String(configured.tables["server"]?.["host"]),
    streamTag: view.streamTag,
    isPrimary,
    isCopied: false,
    login:
      options.replicationUser === undefined
        ? { name: DEFAULT_REPLICATION_USER, password: getReplicationPassword(view) }
        : null,
    allow: options.allow,
  });
  // If the operator must still do something, such as restart the server, end here. The former manager keeps running,
  // because it is needed for that restart.
  if (arranged.tasks.some(({ isAdvice }) => isAdvice !== true)) {
    const unready = new SetupError([
      "this host is not ready, and its agent still only watches:",
      ...formatTasks(arranged.tasks),
    ]);
    return { found: [], changes: arranged.changes, tasks: arranged.tasks, finish: () => Promise.reject(unready) };
  }
  const first = {
    found: [
      `This host is ${view.host} of ${options.dataservice ?? String(configured.top["dataservice"])}, and its server keeps its data.`,
    ],
    changes: [
      ...stopManager,
      ...(inherited?.changes ?? []),
      ...(await software.restrictSocket(host, found, options.hasFirewall === true)),
      ...arranged.changes,
    ],
    tasks: [...(inherited?.tasks ?? []), ...arranged.tasks, ADOPT_TASK],
  };
  return beforeSetup(host, first, async () => ({
    ...options,
    hasFirewall: false,
    ...(inherited?.passwordFile && { passwordFile: inherited.passwordFile }),
    ...arranged.options,
    rebuild: options.rebuild ?? ((await hasRoomForCopy(server.dataDirectory)) ? "clone" : arranged.options.rebuild),
  }));
}

const ADOPT_TASK = { why: "There is no failover for now. When every member is ready, run", lines: ["rex adopt"] };
