/**
 * The files of `rex config`: `interrex.conf`, the line of `postgresql.conf` that includes it, and a block of
 * `pg_hba.conf`.
 *
 * The include is not in `postgresql.auto.conf`, where `ALTER SYSTEM` would flatten it. So `ALTER SYSTEM` remains the
 * way to give one host its own value.
 */
import { existsSync, statSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { getBlockLines, deleteBlock, dissolveBlock, putBlock } from "../../../os/file-blocks.ts";
import { BLOCK_TITLE, MANAGED_FILE_HEADER, listHbaRules } from "../../config/configurer.ts";
import { Refusal } from "../../refusal.ts";
import { parseSettings, renderSettings, type Setting } from "../files/configuration.ts";
import { operatorSetting } from "../files/operator-arguments.ts";
import type { PostgresOptions } from "../options.ts";
import { type Change, deleteFile, putFile, readIfExistsForSetup } from "../../../os/file-changes.ts";
import type { ConfigContent } from "#shared/domain/messages.ts";

const MANAGED_FILE = "interrex.conf";
const INCLUDE = { title: BLOCK_TITLE, lines: [`include_if_exists = '${MANAGED_FILE}'`], place: "last" } as const;

type ConfiguredServer = Pick<PostgresOptions, "dataDirectory" | "configFile">;

export function findConfigPaths(server: ConfiguredServer): Record<"main" | "managed" | "hba", string> {
  const resolveSetting = (name: string, defaultName: string) =>
    resolve(server.dataDirectory, operatorSetting(server, name) ?? defaultName);
  const main = resolveSetting("config_file", "postgresql.conf");
  return { main, managed: join(dirname(main), MANAGED_FILE), hba: resolveSetting("hba_file", "pg_hba.conf") };
}

/**
 * Whether an existing `interrex.conf` is the operator's own file. It is the agent's if it starts with
 * `MANAGED_FILE_HEADER`, or if `postgresql.conf` has the agent's include for it.
 */
function isOperatorFile({ main, managed }: Record<"main" | "managed", string>): boolean {
  return (
    readIfExistsForSetup(managed)?.startsWith(MANAGED_FILE_HEADER) === false &&
    getBlockLines(readIfExistsForSetup(main) ?? "", BLOCK_TITLE).length === 0
  );
}

export function readManaged(server: ConfiguredServer): ConfigContent {
  const { main, managed, hba } = findConfigPaths(server);
  const text = isOperatorFile({ main, managed }) ? null : readIfExistsForSetup(managed);
  return {
    settings: Object.fromEntries(parseSettings(text ?? "").map(({ name, value }) => [name, value])),
    hba: getBlockLines(readIfExistsForSetup(hba) ?? "", BLOCK_TITLE),
  };
}

/**
 * Lists the file changes that `content` needs. The list is empty while `postgresql.conf` or `pg_hba.conf` does not
 * exist, as in an empty data directory. Throws the Refusal `not-written` if the operator has a file named
 * `interrex.conf`.
 */
export function managedChanges(server: ConfiguredServer, content: ConfigContent): Change[] {
  const { main, managed, hba } = findConfigPaths(server);
  if (!existsSync(main) || !existsSync(hba)) return [];
  const [lines, rules] = [renderSettingLines(listSettings(content)), listHbaRules(content)];
  const isForeign = isOperatorFile({ main, managed });
  if (isForeign && lines.length > 0)
    throw new Refusal("not-written", `${managed} is a file of yours, and \`rex config\` needs that name: rename it`);
  const text = [MANAGED_FILE_HEADER, ...lines, ""].join("\n");
  const apply = (): void => {
    const { uid, gid, mode } = statSync(main);
    putFile({ path: managed, content: text, mode: mode & 0o666, owner: { uid, gid } });
  };
  const write = readIfExistsForSetup(managed) === text ? [] : [{ what: `write ${managed}`, details: [], apply }];
  return [
    ...(lines.length === 0
      ? [...deleteBlock(main, BLOCK_TITLE), ...(isForeign ? [] : deleteFile(managed))]
      : [...write, ...putBlock(main, INCLUDE)]),
    ...(rules.length === 0
      ? deleteBlock(hba, BLOCK_TITLE)
      : putBlock(hba, { title: BLOCK_TITLE, lines: rules, place: "next" })),
  ];
}

/**
 * Used when Interrex is removed. It turns the managed settings and rules into plain lines of the operator's files, in
 * the same order.
 */
export function leaveManagedAsPlain(server: ConfiguredServer): Change[] {
  const { main, managed, hba } = findConfigPaths(server);
  return [
    ...dissolveBlock(main, BLOCK_TITLE, renderSettingLines(listSettings(readManaged(server)))),
    ...(readIfExistsForSetup(managed)?.startsWith(MANAGED_FILE_HEADER) ? deleteFile(managed) : []),
    ...dissolveBlock(hba, BLOCK_TITLE),
  ];
}

export function listSettings({ settings }: ConfigContent): Setting[] {
  return Object.entries(settings).map(([name, value]) => ({ name, value }));
}

export function renderSettingLines(settings: Setting[]): string[] {
  return renderSettings(settings)
    .split("\n")
    .filter((line) => /^[^#]/.test(line));
}
