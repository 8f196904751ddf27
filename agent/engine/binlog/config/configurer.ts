/**
 * Implements `rex config` for MariaDB and MySQL. Neither reloads its option files, so the agent uses SET GLOBAL to
 * apply the values that a restart would read.
 *
 * `SET PERSIST` exists only on MySQL, and would mix these values with the operator's own. `SET GLOBAL name = DEFAULT`
 * cannot reset a value, because it ignores the host's option files.
 */
import { changedNames, type ConfigTask, type Configurer, type ConfigEffect } from "../../config/configurer.ts";
import { assertNotCancelled, Refusal } from "../../refusal.ts";
import {
  getErrorCode,
  type ConnectionTarget,
  isServerError,
  quoteString,
  type ServerConnection,
} from "../connection/connection.ts";
import type { BinlogOptions } from "../options.ts";
import type { PendingSettings } from "../probe/pending-settings.ts";
import {
  managedChanges,
  type Option,
  toOptionName,
  settingsToOptions,
  readManaged,
  findVariableName,
} from "./files.ts";
import { assertFitsServer } from "./limits.ts";
import { READ_ONLY_VARIABLE, variableSql, withTrial } from "./trial.ts";
import {
  QUERY_TIMEOUT_MS,
  selectHarmlessOptions,
  splitHostOptions,
  isRounded,
  isSameValue,
  parseNumericValue,
  selectInstallationOptions,
  type ConfiguredServer,
  readStartupValues,
  type VariableValues,
  readGlobalVariables,
  computeWantedValues,
  withScratch,
} from "./values.ts";
import type { ConfigContent, OverriddenSetting } from "#shared/domain/messages.ts";

/**
 * The server reads these variables only when its replication threads start, or refuses to change them while the threads
 * run.
 */
const PARALLEL_APPLIER_VARIABLES = /^(?:slave|replica)_(?:domain_)?parallel_(?:threads|workers|mode|type)$/;
/** Setting the character set resets the collation. */
const [CHARACTER_SET, COLLATION] = ["character_set_server", "collation_server"];

export interface ConfigurerDeps {
  /** Runs `use` in a separate session, which a switch does not terminate. */
  withExtraConnection: <T>(use: (connection: ServerConnection) => Promise<T>) => Promise<T>;
  own: ConnectionTarget;
  replicator: ConnectionTarget;
  pending: PendingSettings;
}

export class BinlogConfigurer implements Configurer {
  readonly engine: ConfiguredServer["dialect"]["engine"];
  readonly host: BinlogOptions;
  readonly #server: ConfiguredServer;
  readonly #deps: ConfigurerDeps;

  constructor(server: ConfiguredServer, deps: ConfigurerDeps) {
    this.engine = server.dialect.engine;
    this.host = server.options;
    this.#server = server;
    this.#deps = deps;
  }

  read: Configurer["read"] = (like) => renameLike(like, readManaged(this.host.configFile));
  changes: Configurer["changes"] = (content) =>
    managedChanges(this.host.configFile, content, this.host.runAs?.gid ?? 0);

  findOverridden(content: ConfigContent): string[] {
    const { after } = splitHostOptions(this.#server, { previous: content }, "");
    return this.#listOverridden({ content }, after).map(({ name }) => name);
  }

  /**
   * Refuses duplicate and abbreviated names. MariaDB accepts a prefix of an option's name, so `init_fil` would
   * otherwise pass as a harmless setting.
   */
  async validate(task: ConfigTask): Promise<void> {
    const options = settingsToOptions(task.content).map(([name]) => name);
    const duplicate = options.find((name, index) => options.indexOf(name) !== index);
    if (duplicate !== undefined) throw new Refusal("invalid-setting", `${duplicate} is set under two names: reset one`);
    const added = Object.keys(task.content.settings).filter((name) => !(name in task.previous.settings));
    if (added.length === 0) return;
    const parts = selectInstallationOptions(this.#server, splitHostOptions(this.#server, task, "").before);
    const known = await withScratch(this.#server, task, (scratch) => readStartupValues(this.#server, scratch, parts));
    for (const name of added.map(toOptionName).filter((each) => !known.has(each))) {
      const fullName = [...known.keys()].find((each) => each.startsWith(name));
      if (fullName !== undefined)
        throw new Refusal("invalid-setting", `there is no setting ${name}: do you mean ${fullName}?`);
    }
  }

  try(task: ConfigTask): Promise<ConfigEffect> {
    const server = this.#server;
    return withScratch(server, task, async (scratch) => {
      const variables = await this.#deps.withExtraConnection(readGlobalVariables);
      assertVariables(task, variables);
      const { before, after } = splitHostOptions(server, task, variables.get("version") ?? "");
      const persisted = this.#readPersisted();
      // The new settings come last, so that a value is tested even if another line overrides it today.
      const lines = [...before, ...after, ...persisted, ...settingsToOptions(task.content)];
      const { wanted, known } = await computeWantedValues(server, scratch, task, lines);
      await this.#deps.withExtraConnection((connection) => assertFitsServer(task, wanted, connection));
      const options = [
        ...selectHarmlessOptions(server, [...before, ...after, ...persisted]),
        ...settingsToOptions(task.content).filter(isSafeForScratch),
      ];
      return withTrial(
        server,
        scratch,
        { ...this.#deps, parts: selectInstallationOptions(server, before), options, known },
        async (trial) => {
          const awaitsRestart: string[] = [];
          for (const name of changedNames(task)) {
            const variable = findVariableName(variables, name) ?? name;
            const value = wanted.get(name) ?? null;
            if (name in task.content.settings && trial.variables.has(variable) && !known.has(toOptionName(name)))
              throw new Refusal("invalid-setting", `no option file can set ${name}, so a restart would lose it`);
            if (value !== null && isSameValue(value, variables.get(variable) ?? "")) continue;
            if (needsRestart(name, value, variables) || !(await trial.isDynamic(variable))) awaitsRestart.push(name);
          }
          return { awaitsRestart, overridden: this.#listOverridden(task, after) };
        },
      );
    });
  }

  async enforce(task: ConfigTask, write: () => void): Promise<ConfigEffect> {
    const { withExtraConnection, pending } = this.#deps;
    const variables = await withExtraConnection(readGlobalVariables);
    const version = variables.get("version") ?? "";
    assertVariables(task, variables);
    // This check must run before `write` changes the option files, so that `pending` records the options with which the
    // server was started.
    await withExtraConnection((connection) => pending.check((sql) => connection.query(sql, QUERY_TIMEOUT_MS), version));
    const { before, after } = splitHostOptions(this.#server, task, version);
    const lines = [...before, ...settingsToOptions(task.content), ...after, ...this.#readPersisted()];
    const isCoupled = task.names.includes(CHARACTER_SET) || task.names.includes(COLLATION);
    const names = [...new Set([...(isCoupled ? [CHARACTER_SET, COLLATION] : []), ...task.names])].filter((name) =>
      findVariableName(variables, name),
    );
    const { wanted } = await withScratch(this.#server, task, (scratch) =>
      computeWantedValues(this.#server, scratch, { ...task, names }, lines),
    );
    write();
    const notApplied = await withExtraConnection((connection) => setAll(connection, task, wanted));
    const now = await withExtraConnection(readGlobalVariables).catch((error: Error) => {
      throw new Refusal("login-fails", `with the new values the agent cannot log in: ${error.message}`);
    });
    const overridden = this.#listOverridden(
      task,
      splitHostOptions(this.#server, { ...task, previous: task.content }, version).after,
    );
    const changed = pending.changedAmong(names.map(toOptionName), version);
    const awaitsRestart: string[] = [];
    for (const [name, value] of wanted) {
      const actual = now.get(findVariableName(now, name) ?? name) ?? "";
      if (value !== null && isSameValue(value, actual)) continue;
      // A value that differs from the wanted one counts as not applied only if it is smaller. Other differences are
      // normal: the server rounds some sizes up a lot, and spells some values differently.
      const isLess =
        value !== null && parseNumericValue(actual) < parseNumericValue(value) && !isRounded(value, actual);
      if (changed.includes(toOptionName(name)) && (notApplied.has(name) || isLess)) awaitsRestart.push(name);
      else if (isLess && name in task.content.settings && !overridden.some((each) => each.name === name))
        overridden.push({ name, by: `the server, which takes ${actual}: see its error log` });
    }
    pending.recordInForce(names.filter((name) => !awaitsRestart.includes(name)).map(toOptionName), version);
    return { awaitsRestart, overridden };
  }

  #readPersisted(): Option[] {
    return Object.entries(this.#server.dialect.persisted?.(this.host.dataDirectory) ?? {}).map(([name, value]) => [
      toOptionName(name),
      value,
    ]);
  }

  /**
   * Finds the settings that SET PERSIST or a later line overrides. `after` holds the options that the server reads
   * after those of `rex config`.
   */
  #listOverridden({ content }: Pick<ConfigTask, "content">, after: readonly Option[]): OverriddenSetting[] {
    const persisted = new Map(this.#readPersisted());
    return Object.entries(content.settings).flatMap(([name, value]) => {
      const option = toOptionName(name);
      if (isSameValue(persisted.get(option) ?? after.findLast(([each]) => each === option)?.[1] ?? value, value))
        return [];
      const by = persisted.has(option)
        ? `SET PERSIST: run RESET PERSIST ${name} there`
        : "a line that the server reads after those of `rex config`: delete it from the option files there";
      return [{ name, by }];
    });
  }
}

/**
 * Renames the settings to the spelling in `like`. The option file uses the names of options, such as
 * `default_time_zone`, while the operator may have used the names of variables, such as `time_zone`.
 */
function renameLike(like: readonly string[], { settings, hba }: ConfigContent): ConfigContent {
  const findName = (option: string) => like.find((name) => toOptionName(name) === option) ?? option;
  return {
    settings: Object.fromEntries(Object.entries(settings).map(([option, value]) => [findName(option), value])),
    hba,
  };
}

/** Excludes the options with which the scratch server would write to the real server's files or keyring. */
function isSafeForScratch([name, value]: Option): boolean {
  return !/encrypt|keyring|_file$|^log_error$/.test(name) && !value.startsWith("/");
}

/**
 * Refuses a changed setting that is not a global variable, because its value could not be read back from the server.
 */
function assertVariables(task: ConfigTask, variables: VariableValues): void {
  const unknown = changedNames(task).find(
    (name) => name in task.content.settings && !findVariableName(variables, name),
  );
  if (unknown !== undefined) throw new Refusal("invalid-setting", `the server has no global variable ${unknown}`);
}

function needsRestart(name: string, value: string | null, variables: VariableValues): boolean {
  if (name !== "innodb_buffer_pool_size") return PARALLEL_APPLIER_VARIABLES.test(name);
  return Number(value) > Number(variables.get("innodb_buffer_pool_size_max") ?? Number.POSITIVE_INFINITY);
}

/**
 * Sets the global variables, and returns the names that the running server does not accept. Throws the Refusal
 * `invalid-setting`.
 */
async function setAll(
  connection: ServerConnection,
  task: ConfigTask,
  wanted: ReadonlyMap<string, string | null>,
): Promise<Set<string>> {
  const notApplied = new Set<string>();
  // One variable may limit another, so a second pass repeats whatever failed or was capped.
  for (const isLast of [false, true]) {
    for (const [name, value] of wanted) {
      assertNotCancelled(task);
      const variables = await readGlobalVariables(connection);
      const variable = findVariableName(variables, name) ?? name;
      // If no collation is configured, the character set is set even when it is unchanged, because that restores its
      // default collation.
      const isForced = name === CHARACTER_SET && wanted.get(COLLATION) === null;
      if (value === null ? name === COLLATION : !isForced && isSameValue(value, variables.get(variable) ?? ""))
        continue;
      // Setting the collation also sets its character set.
      if (value === null && name === CHARACTER_SET && !isForced) continue;
      if (needsRestart(name, value, variables)) notApplied.add(name);
      if (notApplied.has(name)) continue;
      try {
        await connection.query(
          `SET GLOBAL ${variableSql(variable)} = ${formatLiteral(value, variables.get(variable))}`,
          QUERY_TIMEOUT_MS,
        );
      } catch (error) {
        if (!isServerError(error)) throw error;
        if (getErrorCode(error) === READ_ONLY_VARIABLE || (isLast && !(name in task.content.settings)))
          notApplied.add(name);
        else if (isLast)
          throw new Refusal("invalid-setting", `the server refuses ${name}: ${(error as Error).message}`);
      }
    }
  }
  return notApplied;
}

/** Formats `value` for SET GLOBAL. The variable's current value, `actual`, indicates its type. */
function formatLiteral(value: string | null, actual = ""): string {
  if (value === null) return "DEFAULT";
  if (/^(?:true|false)$/i.test(value)) return /^t/i.test(value) ? "ON" : "OFF";
  if (actual === "" || Number.isNaN(parseNumericValue(value))) return quoteString(value);
  return /^-?[\d.]+(?:e[+-]?\d+)?$/.test(value) ? value : String(parseNumericValue(value));
}
