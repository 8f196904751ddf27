/**
 * Implements `rex config` for MariaDB and MySQL. Neither reloads its option files, so the agent uses SET GLOBAL to
 * apply the values that a restart would read.
 */
import type { ConfigContent, Overridden } from "#shared/domain/server-config.ts";
import { changedNames, type ConfigTask, type Configurer, type Effect } from "../../config/configurer.ts";
import { assertNotCancelled, Refusal } from "../../refusal.ts";
import {
  codeOf,
  type ConnectionTarget,
  isServerRefusal,
  quoted,
  type ServerConnection,
} from "../connection/connection.ts";
import type { BinlogOptions } from "../options.ts";
import type { PendingSettings } from "../probe/pending-settings.ts";
import { managedChanges, type Option, optionOf, optionsOf, readManaged, variableIn } from "./files.ts";
import { assertFitsServer } from "./limits.ts";
import { READ_ONLY_VARIABLE, variableSql, withTrial } from "./trial.ts";
import {
  ANSWER_MS,
  harmlessOf,
  hostsOptions,
  isRounded,
  isSameValue,
  numberOf,
  partsOf,
  type Server,
  startValues,
  type Values,
  variablesAt,
  wantedValues,
  withScratch,
} from "./values.ts";

/**
 * The server reads these variables only when its replication threads start, or refuses to change them while the threads
 * run.
 */
const WITH_REPLICATION = /^(?:slave|replica)_(?:domain_)?parallel_(?:threads|workers|mode|type)$/;
/** Setting the character set resets the collation. */
const [CHARACTER_SET, COLLATION] = ["character_set_server", "collation_server"];

export interface Means {
  /** Runs `use` in a separate session, which a switch does not terminate. */
  apart: <T>(use: (connection: ServerConnection) => Promise<T>) => Promise<T>;
  own: ConnectionTarget;
  replicator: ConnectionTarget;
  pending: PendingSettings;
}

export class BinlogConfigurer implements Configurer {
  readonly engine: Server["dialect"]["engine"];
  readonly host: BinlogOptions;
  readonly #server: Server;
  readonly #means: Means;

  constructor(server: Server, means: Means) {
    this.engine = server.dialect.engine;
    this.host = server.options;
    this.#server = server;
    this.#means = means;
  }

  read: Configurer["read"] = (like) => namedAs(like, readManaged(this.host.configFile));
  changes: Configurer["changes"] = (content) =>
    managedChanges(this.host.configFile, content, this.host.runAs?.gid ?? 0);

  findOverridden(content: ConfigContent): string[] {
    const { after } = hostsOptions(this.#server, { held: content }, "");
    return this.#overridden({ content }, after).map(({ name }) => name);
  }

  /**
   * Refuses duplicate and abbreviated names. MariaDB accepts a prefix of an option's name, so `init_fil` would
   * otherwise pass as a harmless setting.
   */
  async judge(task: ConfigTask): Promise<void> {
    const options = optionsOf(task.content).map(([name]) => name);
    const twice = options.find((name, index) => options.indexOf(name) !== index);
    if (twice !== undefined) throw new Refusal("invalid-setting", `${twice} is set under two names: reset one`);
    const added = Object.keys(task.content.settings).filter((name) => !(name in task.held.settings));
    if (added.length === 0) return;
    const parts = partsOf(this.#server, hostsOptions(this.#server, task, "").before);
    const known = await withScratch(this.#server, task, (scratch) => startValues(this.#server, scratch, parts));
    for (const name of added.map(optionOf).filter((each) => !known.has(each))) {
      const whole = [...known.keys()].find((each) => each.startsWith(name));
      if (whole !== undefined)
        throw new Refusal("invalid-setting", `there is no setting ${name}: do you mean ${whole}?`);
    }
  }

  try(task: ConfigTask): Promise<Effect> {
    const server = this.#server;
    return withScratch(server, task, async (scratch) => {
      const variables = await this.#means.apart(variablesAt);
      assertVariables(task, variables);
      const { before, after } = hostsOptions(server, task, variables.get("version") ?? "");
      const persisted = this.#persisted();
      // The new settings come last, so that a value is tested even if another line overrides it today.
      const lines = [...before, ...after, ...persisted, ...optionsOf(task.content)];
      const { wanted, known } = await wantedValues(server, scratch, task, lines);
      await this.#means.apart((connection) => assertFitsServer(task, wanted, connection));
      const options = [
        ...harmlessOf(server, [...before, ...after, ...persisted]),
        ...optionsOf(task.content).filter(isForScratch),
      ];
      return withTrial(
        server,
        scratch,
        { ...this.#means, parts: partsOf(server, before), options, known },
        async (tried) => {
          const awaitsRestart: string[] = [];
          for (const name of changedNames(task)) {
            const variable = variableIn(variables, name) ?? name;
            const value = wanted.get(name) ?? null;
            if (name in task.content.settings && tried.variables.has(variable) && !known.has(optionOf(name)))
              throw new Refusal("invalid-setting", `no option file can set ${name}, so a restart would lose it`);
            if (value !== null && isSameValue(value, variables.get(variable) ?? "")) continue;
            if (needsRestart(name, value, variables) || !(await tried.isDynamic(variable))) awaitsRestart.push(name);
          }
          return { awaitsRestart, overridden: this.#overridden(task, after) };
        },
      );
    });
  }

  async enforce(task: ConfigTask, write: () => void): Promise<Effect> {
    const { apart, pending } = this.#means;
    const variables = await apart(variablesAt);
    const version = variables.get("version") ?? "";
    assertVariables(task, variables);
    // `pending` must record the options from the server's start before the files change.
    await apart((connection) => pending.look((sql) => connection.ask(sql, ANSWER_MS), version));
    const { before, after } = hostsOptions(this.#server, task, version);
    const lines = [...before, ...optionsOf(task.content), ...after, ...this.#persisted()];
    const isCoupled = task.names.includes(CHARACTER_SET) || task.names.includes(COLLATION);
    const names = [...new Set([...(isCoupled ? [CHARACTER_SET, COLLATION] : []), ...task.names])].filter((name) =>
      variableIn(variables, name),
    );
    const { wanted } = await withScratch(this.#server, task, (scratch) =>
      wantedValues(this.#server, scratch, { ...task, names }, lines),
    );
    write();
    const left = await apart((connection) => setAll(connection, task, wanted));
    const now = await apart(variablesAt).catch((error: Error) => {
      throw new Refusal("login-fails", `with the new values the agent cannot log in: ${error.message}`);
    });
    const overridden = this.#overridden(
      task,
      hostsOptions(this.#server, { ...task, held: task.content }, version).after,
    );
    const changed = pending.changedAmong(names.map(optionOf), version);
    const awaitsRestart: string[] = [];
    for (const [name, value] of wanted) {
      const actual = now.get(variableIn(now, name) ?? name) ?? "";
      if (value !== null && isSameValue(value, actual)) continue;
      // Only a smaller value counts as not applied, because the server rounds some sizes up a lot, and spells some
      // values differently.
      const isLess = value !== null && numberOf(actual) < numberOf(value) && !isRounded(value, actual);
      if (changed.includes(optionOf(name)) && (left.has(name) || isLess)) awaitsRestart.push(name);
      else if (isLess && name in task.content.settings && !overridden.some((each) => each.name === name))
        overridden.push({ name, by: `the server, which takes ${actual}: see its error log` });
    }
    pending.noteInForce(names.filter((name) => !awaitsRestart.includes(name)).map(optionOf), version);
    return { awaitsRestart, overridden };
  }

  #persisted(): Option[] {
    return Object.entries(this.#server.dialect.persisted?.(this.host.dataDirectory) ?? {}).map(([name, value]) => [
      optionOf(name),
      value,
    ]);
  }

  /**
   * Finds the settings that SET PERSIST or a later line overrides. `after` holds the options that the server reads
   * after those of `rex config`.
   */
  #overridden({ content }: Pick<ConfigTask, "content">, after: readonly Option[]): Overridden[] {
    const persisted = new Map(this.#persisted());
    return Object.entries(content.settings).flatMap(([name, value]) => {
      const option = optionOf(name);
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
 * Renames the settings to the spelling in `like`. The file uses the names of options, while a document may use the
 * names of variables.
 */
function namedAs(like: readonly string[], { settings, hba }: ConfigContent): ConfigContent {
  const nameOf = (option: string) => like.find((name) => optionOf(name) === option) ?? option;
  return {
    settings: Object.fromEntries(Object.entries(settings).map(([option, value]) => [nameOf(option), value])),
    hba,
  };
}

/** Excludes the options with which the scratch server would write to the real server's files or keyring. */
function isForScratch([name, value]: Option): boolean {
  return !/encrypt|keyring|_file$|^log_error$/.test(name) && !value.startsWith("/");
}

/** Only global variables are accepted, because the value of any other option could not be read back. */
function assertVariables(task: ConfigTask, variables: Values): void {
  const unknown = changedNames(task).find((name) => name in task.content.settings && !variableIn(variables, name));
  if (unknown !== undefined) throw new Refusal("invalid-setting", `the server has no global variable ${unknown}`);
}

function needsRestart(name: string, value: string | null, variables: Values): boolean {
  if (name !== "innodb_buffer_pool_size") return WITH_REPLICATION.test(name);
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
  const left = new Set<string>();
  // One variable may limit another, so a second pass repeats whatever failed or was capped.
  for (const isLast of [false, true]) {
    for (const [name, value] of wanted) {
      assertNotCancelled(task);
      const variables = await variablesAt(connection);
      const variable = variableIn(variables, name) ?? name;
      // If no collation is configured, the character set is set even when it is unchanged, because that restores its
      // default collation.
      const isForced = name === CHARACTER_SET && wanted.get(COLLATION) === null;
      if (value === null ? name === COLLATION : !isForced && isSameValue(value, variables.get(variable) ?? ""))
        continue;
      // Setting the collation also sets its character set.
      if (value === null && name === CHARACTER_SET && !isForced) continue;
      if (needsRestart(name, value, variables)) left.add(name);
      if (left.has(name)) continue;
      try {
        await connection.ask(
          `SET GLOBAL ${variableSql(variable)} = ${literalOf(value, variables.get(variable))}`,
          ANSWER_MS,
        );
      } catch (error) {
        if (!isServerRefusal(error)) throw error;
        if (codeOf(error) === READ_ONLY_VARIABLE || (isLast && !(name in task.content.settings))) left.add(name);
        else if (isLast)
          throw new Refusal("invalid-setting", `the server refuses ${name}: ${(error as Error).message}`);
      }
    }
  }
  return left;
}

/** Formats `value` for SET GLOBAL. The variable's current value, `actual`, indicates its type. */
function literalOf(value: string | null, actual = ""): string {
  if (value === null) return "DEFAULT";
  if (/^(?:true|false)$/i.test(value)) return /^t/i.test(value) ? "ON" : "OFF";
  if (actual === "" || Number.isNaN(numberOf(value))) return quoted(value);
  return /^-?[\d.]+(?:e[+-]?\d+)?$/.test(value) ? value : String(numberOf(value));
}
