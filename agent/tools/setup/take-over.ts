/** `rex agent setup --take-over`: prepares a watch-only host for `rex adopt`. Spec: FOUND-14 */
import { LOGIN } from "../../engine/configuration.ts";
import { readConfigured, readToken } from "./config-files.ts";
import { endManager } from "./former-manager.ts";
import { readState } from "./guards.ts";
import type { Host } from "./host.ts";
import { fitsTwice, passwordIn, beforeSetup } from "./join.ts";
import type { SetupOptions } from "./server.ts";
import { findServer, planSetup } from "./setup.ts";
import { softwareOf } from "./software.ts";
import { askDataservice } from "./trial.ts";
import { isWatching } from "./watch.ts";
import { SetupError } from "../../os/file-changes.ts";
import { taskLines } from "./tasks.ts";
import type { Plan } from "./changes.ts";

/** Inspects the host and plans the takeover. Changes nothing. */
export async function planTakeOver(host: Host, words: SetupOptions): Promise<Plan> {
  const configured = readConfigured(host);
  if (configured === null)
    throw new SetupError(["this host has no agent that watches: run `rex agent setup --join --apply` first"]);
  const seen = await findServer(host, words, configured);
  if (seen === null || readState(configured)?.founded === true) return planSetup(host, words);
  const { server } = seen;
  const software = softwareOf(server);
  const ending = endManager(host, server);
  // If the manager has run again since an earlier takeover, it has rewritten its own rules, so the takeover is
  // repeated.
  if (!isWatching(configured) && ending.length === 0) return planSetup(host, words);
  if (seen.facts.role === "down")
    throw new SetupError([`${software.title} ${server.name} is down: have it started, then run this command again`]);
  const view = await askDataservice(host, configured, readToken(host, words));
  const isPrimary = seen.facts.role === "primary";
  // With two writable servers, the replication account would be created on both.
  if (isPrimary && view.watched === true && view.primary !== view.host) {
    throw new SetupError([
      `${software.title} ${server.name} accepts writes, and is not the one primary that the dataservice sees. Nothing was changed.`,
      "`rex ls` shows which servers are writable. Make each replica read-only, then run this command again.",
    ]);
  }
  // If setup cannot log in to the server, `arrange` below throws an error that says what to do.
  const inherited = seen.facts.trouble === null ? await software.inherit?.(host, seen, view) : null;
  const found = { server, facts: { ...seen.facts, ...(inherited && { passwordFile: inherited.passwordFile }) } };
  const arranged = await software.arrange(host, found, {
    member: view.host,
    streamTag: view.streamTag,
    isPrimary,
    isCopied: false,
    login: words.replicationUser === undefined ? { name: LOGIN, password: passwordIn(view) } : null,
    allow: words.allow,
  });
  // The manager is not stopped yet, because it is still needed for the restart that these tasks ask for.
  if (arranged.tasks.some(({ isAdvice }) => isAdvice !== true)) {
    const unready = new SetupError([
      "this host is not ready, and its agent still only watches:",
      ...taskLines(arranged.tasks),
    ]);
    return { found: [], changes: arranged.changes, tasks: arranged.tasks, finish: () => Promise.reject(unready) };
  }
  const first = {
    found: [
      `This host is ${view.host} of ${words.dataservice ?? String(configured.top["dataservice"])}, and its server keeps its data.`,
    ],
    changes: [
      ...ending,
      ...(inherited?.changes ?? []),
      ...(await software.closeSocket(host, found, words.hasFirewall === true)),
      ...arranged.changes,
    ],
    tasks: [...(inherited?.tasks ?? []), ...arranged.tasks, ADOPT],
  };
  return beforeSetup(host, first, async () => ({
    ...words,
    hasFirewall: false,
    ...(inherited?.passwordFile && { passwordFile: inherited.passwordFile }),
    ...arranged.words,
    rebuild: words.rebuild ?? ((await fitsTwice(server.dataDirectory)) ? "clone" : arranged.words.rebuild),
  }));
}

const ADOPT = { why: "There is no failover for now. When every member is ready, run", lines: ["rex adopt"] };
