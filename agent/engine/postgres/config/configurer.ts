/** Checks and applies the changes of `rex config` on a PostgreSQL server. */
import { retry } from "../../../os/wait.ts";
import { Deadline } from "../../../os/deadline.ts";
import { signal } from "../../../os/processes.ts";
import {
  changedNames,
  changesHbaRules,
  type ConfigTask,
  type Configurer,
  type ConfigEffect,
} from "../../config/configurer.ts";
import { Refusal, waitFor } from "../../refusal.ts";
import { type ConnectionTarget, ServerConnection } from "../connection/connection.ts";
import { operatorArguments, operatorValues } from "../files/operator-arguments.ts";
import { readRequiredSettings } from "../files/control-file.ts";
import { findRunningPostmaster } from "../host/postmaster.ts";
import type { PostgresOptions } from "../options.ts";
import { managedChanges, findConfigPaths, readManaged } from "./files.ts";
import { assertWithinLimits } from "./limits.ts";
import { assertNoLockout, queryLogins, queryHbaRules } from "./logins.ts";
import { assertRulesAllowed, assertSocketStaysClosed } from "./rules.ts";
import { withTrial } from "./trial.ts";
import {
  CONFIG_QUERY_TIMEOUT_MS,
  isFromAlterSystem,
  isSameValue,
  listOverridden,
  type SettingsSnapshot,
  querySettings,
} from "./values.ts";
import type { ConfigContent } from "#shared/domain/messages.ts";

const POLL_EVERY_MS = 50;
/** A login may arrive before the reload has taken effect, so it is retried. */
const LOGIN_ATTEMPTS = 5;
/**
 * The agent itself overrides these settings on some members, depending on their role. They are not reported as
 * overridden.
 */
const SET_BY_AGENT = new Set(["restore_command", "hot_standby_feedback"]);

export class PostgresConfigurer implements Configurer {
  readonly engine = "postgres";
  readonly host: PostgresOptions;
  readonly #target: ConnectionTarget;

  /** `target` is the agent's own login. */
  constructor(options: PostgresOptions, target: ConnectionTarget) {
    this.host = options;
    this.#target = target;
  }

  read: Configurer["read"] = () => readManaged(this.host);
  changes: Configurer["changes"] = (content) => managedChanges(this.host, content);

  findOverridden({ settings }: ConfigContent): string[] {
    return operatorValues(this.host, Object.keys(settings))
      .filter(({ name, value }) => !SET_BY_AGENT.has(name) && !isSameValue(value, settings[name] ?? "", null))
      .map(({ name }) => name);
  }

  async validate(task: ConfigTask): Promise<void> {
    assertRulesAllowed(task, this.host.configAllow ?? []);
    // This also throws if one of the operator's files has the managed file's name.
    const changes = this.changes(task.content);
    if (changesHbaRules(task) && changes.length > 0)
      assertSocketStaysClosed(findConfigPaths(this.host).hba, task, this.host.user);
  }

  try(task: ConfigTask): Promise<ConfigEffect> {
    return this.#withSession((connection) =>
      withTrial(this.host, task, async (trial) => {
        const now = await this.#readSettings();
        assertReadable(now, findConfigPaths(this.host).managed);
        await assertWithinLimits(task, { ...this.host, shown: now.shown, connection }, trial);
        const scratch = await trial.start();
        if (changesHbaRules(task)) {
          const rules = { before: await queryHbaRules(connection), after: await queryHbaRules(scratch) };
          assertNoLockout(await queryLogins(connection, this.host, "all"), rules, task);
        }
        const changed = changedNames(task);
        const awaitsRestart: string[] = [];
        for (const name of task.names) {
          const shown = now.shown.get(name);
          if (shown?.context !== "postmaster") continue;
          if (
            changed.includes(name) ? (await trial.readValue(name)) !== shown.setting : this.#isPending(name, task, now)
          )
            awaitsRestart.push(name);
        }
        return { awaitsRestart, overridden: this.#findOverridden(task, now) };
      }),
    );
  }

  enforce(task: ConfigTask, write: (content?: ConfigContent) => void): Promise<ConfigEffect> {
    return this.#withSession(async (connection) => {
      // If the files already have the new content, as after a rollback, reload first. The rules that the server still
      // uses may keep the agent from logging in.
      const isWritten = this.changes(task.content).length === 0;
      if (isWritten) await this.#reload(task, "");
      const before = changesHbaRules(task) && !isWritten ? await queryHbaRules(connection) : null;
      const logins = before && (await queryLogins(connection, this.host, "members"));
      let now = await this.#readSettings();
      const withdrawn = findWithdrawnSettings(task, now);
      if (withdrawn) write({ ...task.previous, settings: { ...task.previous.settings, ...withdrawn } });
      if (withdrawn) now = await this.#reload(task, now.loadedAt);
      write();
      // `pg_hba_file_rules` and `pg_file_settings` read the files from disk, so errors are found before the server
      // reloads them.
      if (before && logins) assertNoLockout(logins, { before, after: await queryHbaRules(connection) }, task);
      const { managed } = findConfigPaths(this.host);
      assertReadable(await this.#readSettings(), managed);
      now = await this.#reload(task, now.loadedAt);
      const awaitsRestart = task.names.filter((name) => this.#isPending(name, task, now));
      const overridden = this.#findOverridden(task, now);
      for (const name of Object.keys(task.content.settings)) {
        const line = now.lines.findLast((each) => each.name === name);
        if (line?.applied !== true && !awaitsRestart.includes(name) && !overridden.some((each) => each.name === name))
          throw new Refusal("not-in-force", `the server does not take ${name} from ${managed}`);
        const [shown, value = ""] = [now.shown.get(name), task.content.settings[name]];
        // The server normalizes some values, such as DateStyle, so a differing text proves nothing. Values are
        // therefore compared only if the running value comes from another file than the line that should apply.
        if (shown?.source !== "configuration file" || shown.sourcefile === line?.sourcefile || shown.pending_restart)
          continue;
        if (!isSameValue(shown.setting, value, shown.unit) && !overridden.some((each) => each.name === name))
          throw new Refusal("not-in-force", `${name} still has the value from ${shown.sourcefile}`);
      }
      return { awaitsRestart, overridden };
    });
  }

  /**
   * Reloads the configuration, and returns the settings that a new session sees once the postmaster has reread the
   * files.
   */
  async #reload(task: ConfigTask, loadedAt: string): Promise<SettingsSnapshot> {
    const postmaster = findRunningPostmaster(this.host.dataDirectory);
    if (postmaster) signal(postmaster.pid, "SIGHUP");
    const pollOptions = {
      everyMs: POLL_EVERY_MS,
      deadline: new Deadline(CONFIG_QUERY_TIMEOUT_MS),
      signal: task.signal,
    };
    const readSettings = () =>
      retry(
        { ...pollOptions, times: LOGIN_ATTEMPTS },
        () => this.#readSettings(),
        () => true,
      ).catch((error: Error) => {
        throw new Refusal("login-fails", `after the reload the agent cannot log in: ${error.message}`);
      });
    return waitFor("the reload", pollOptions, () => readSettings().then((now) => now.loadedAt !== loadedAt && now));
  }

  #isPending(name: string, { content }: ConfigTask, { shown, lines }: SettingsSnapshot): boolean {
    const row = shown.get(name);
    if (row?.context !== "postmaster" || this.#commandLineSettings().has(name)) return false;
    const last = lines.findLast((each) => each.name === name);
    // The agent has raised this setting on the command line, to match the primary's.
    if (row.source === "command line" && name in (readRequiredSettings(this.host.dataDirectory) ?? {}))
      return name in content.settings && !isSameValue(last?.setting ?? "", row.setting, null);
    // The server keeps `pending_restart` set for a line that was added and then removed.
    return row.pending_restart && (last !== undefined || row.source === "configuration file");
  }

  #findOverridden(task: ConfigTask, { lines, shown }: SettingsSnapshot): ConfigEffect["overridden"] {
    const { managed } = findConfigPaths(this.host);
    const managedIndex = lines.findLastIndex(({ sourcefile }) => sourcefile === managed);
    const later = managedIndex === -1 ? lines.filter(isFromAlterSystem) : lines.slice(managedIndex + 1);
    return listOverridden(task, later, this.#commandLineSettings(), shown);
  }

  /** Returns the settings that the operator has on the server's command line. The agent repeats them at every start. */
  #commandLineSettings(): Map<string, string> {
    const settings = operatorArguments(this.host).flatMap((arg) => {
      const [, name, value = ""] = /^([\w.]+)=(.*)$/s.exec(arg) ?? [];
      return name === undefined ? [] : [[name, value] as const];
    });
    return new Map(settings);
  }

  #readSettings(): Promise<SettingsSnapshot> {
    return querySettings(new ServerConnection({ ...this.#target, options: () => "" }));
  }

  async #withSession<T>(use: (connection: ServerConnection) => Promise<T>): Promise<T> {
    using connection = new ServerConnection(this.#target);
    return await use(connection);
  }
}

/**
 * Finds the settings that this change removes while they still wait for a restart. Returns their running values, or
 * null if there are none. The caller must have the server load those values from a file once. Otherwise the server
 * would keep reporting the settings as `pending_restart`.
 */
function findWithdrawnSettings(
  { content, previous }: ConfigTask,
  { shown }: SettingsSnapshot,
): Record<string, string> | null {
  const rows = [...shown.values()].filter(
    ({ name, source, pending_restart }) =>
      pending_restart && source === "default" && name in previous.settings && !(name in content.settings),
  );
  return rows.length === 0 ? null : Object.fromEntries(rows.map(({ name, setting }) => [name, setting]));
}

/**
 * Throws if the configuration files have errors. A syntax error or an unknown name in any one file keeps the server
 * from applying all of them.
 */
function assertReadable({ lines, shown }: SettingsSnapshot, managed: string): void {
  for (const { name, error, sourcefile, sourceline } of lines) {
    if (error === null) continue;
    const isManaged = sourcefile === managed && name !== null;
    const isFatal = !/could not be applied|without restarting/.test(error);
    if (isManaged && (isFatal || shown.get(name)?.context !== "postmaster"))
      throw new Refusal("invalid-setting", `the server refuses ${name}: ${error}`);
    if (isFatal)
      throw new Refusal(
        "not-in-force",
        `the server reloads nothing while line ${sourceline} of ${sourcefile} is wrong: ${error}`,
      );
  }
}
