/**
 * `rex coordinator remove`: stops this host's coordinator, and deletes its state, including its secret and the key of
 * its CA. It is refused while an agent still reports. Spec: FOUND-12
 */
import { existsSync, lstatSync, readdirSync, realpathSync, rmSync } from "node:fs";
import { join } from "node:path";
import { AUTHORITY_FILE, SECRETS_FILE, STANDBY_FILE } from "#shared/net/seed.ts";
import { CA_FILE, HTTP_CLIENTS_FILE } from "#shared/net/server-tls.ts";
import { systemctl, queryUnitState, type Plan } from "../../agent/tools/setup/changes.ts";
import { isOwnConsoleFile } from "./console.ts";
import { COORDINATOR_STATE, COORDINATOR_UNIT, RENEWAL_PATH, RENEWAL_UNIT } from "./unit.ts";
import type { Host } from "../../agent/tools/setup/host.ts";
import { removeIfEmpty } from "../../agent/tools/setup/purge.ts";
import { deleteFile, SetupError, readIfExistsForSetup, type Change, hostPath } from "../../agent/os/file-changes.ts";

/**
 * Only these files are deleted, because the directory may be a link to one that also holds the operator's files, such
 * as backups.
 */
const OWN_FILES = new Set([
  SECRETS_FILE,
  AUTHORITY_FILE,
  STANDBY_FILE,
  CA_FILE,
  HTTP_CLIENTS_FILE,
  "server.pem",
  "coordinator.json",
  "lock",
  "objects",
]);

/** An interrupted write leaves a temporary file with a suffix, which is ours too. */
const isOwn = (name: string): boolean => OWN_FILES.has(name.replace(/(?<=\.json|\.pem)\.(?:\d{1,7}|interrex)$/, ""));

export interface CoordinatorRemoval {
  isForced: boolean;
  /** Returns the hosts whose agents report to this coordinator. Rejects if the coordinator cannot be queried. */
  reporting: () => Promise<string[]>;
}

export async function planCoordinatorRemoval(host: Host, { isForced, reporting }: CoordinatorRemoval): Promise<Plan> {
  const state = hostPath(host, COORDINATOR_STATE);
  const directory = existsSync(state) ? realpathSync(state) : null;
  const names = directory === null ? [] : readdirSync(directory);
  const kept = names.filter((name) => !isOwn(name));
  const entry = lstatSync(state, { throwIfNoEntry: false });
  const hasState = entry !== undefined && (entry.isSymbolicLink() || kept.length === 0 || names.some(isOwn));
  const units = [RENEWAL_PATH, RENEWAL_UNIT, COORDINATOR_UNIT].filter((unit) => existsSync(join(host.units, unit)));
  if (!hasState && units.length === 0)
    return { found: ["No coordinator is set up on this host."], changes: [], tasks: [] };
  if (!isForced) await mustBeUnused(reporting);
  const consoleFile = join(host.configuration, "rex.toml");
  const changes: Change[] = [
    ...(host.hasSystemd ? units.map((unit) => stop(host, unit)) : []),
    ...(hasState ? [deleteState(state, directory)] : []),
    ...(isOwnConsoleFile(readIfExistsForSetup(consoleFile) ?? "") ? deleteFile(consoleFile) : []),
    ...units.flatMap((unit) => deleteFile(join(host.units, unit))),
  ];
  const why = "If this was a standby, tell the active coordinator";
  const isStandby = existsSync(join(state, STANDBY_FILE));
  return {
    found: [
      `The coordinator of this host keeps its dataservices, their events and tokens, its secret and the key of its CA in ${COORDINATOR_STATE}.`,
      "Files from `rex coordinator backup` hold the same data, and are not deleted.",
    ],
    changes,
    tasks: [
      ...(isStandby ? [{ why, lines: ["rex coordinator remove-standby"] }] : []),
      ...(kept.length > 0
        ? [{ why: `${directory} stays, for files that are not the coordinator's: ${kept.join(", ")}`, lines: [] }]
        : []),
    ],
    finish: async () => {
      removeIfEmpty(host.configuration);
      if (host.hasSystemd) await systemctl(host, "daemon-reload");
    },
  };
}

async function mustBeUnused(reporting: CoordinatorRemoval["reporting"]): Promise<void> {
  const hosts = await reporting().catch((error: unknown) => {
    throw new SetupError([
      `the coordinator cannot say whether agents still need it (${(error as Error).message}). Nothing was changed.`,
      "Start it. Or, if no agent uses it and nobody needs its state, add --force.",
    ]);
  });
  if (hosts.length === 0) return;
  throw new SetupError([
    `agents still report to this coordinator: ${hosts.join(", ")}. Without it nothing fails over, and writes can stop. Nothing was changed.`,
    "Run `rex agent remove --purge --apply` on these hosts first, or move the dataservice to another coordinator. --force removes it anyway.",
  ]);
}

function stop(host: Host, unit: string): Change {
  const apply = async (): Promise<void> => {
    await systemctl(host, ...(unit === COORDINATOR_UNIT ? ["disable", "--now"] : ["stop"]), unit);
    if ((await queryUnitState(host, "is-active", unit)) === "active")
      throw new SetupError([`${unit} still runs: stop it`]);
  };
  return { what: `stop ${unit}`, details: [], apply };
}

/**
 * For a unit with `DynamicUser=`, systemd keeps the state directory below /var/lib/private, with a symbolic link to it.
 */
function deleteState(state: string, directory: string | null): Change {
  const apply = (): void => {
    if (directory !== null) {
      for (const name of readdirSync(directory).filter(isOwn)) rmSync(join(directory, name), { recursive: true });
      removeIfEmpty(directory);
    }
    if (lstatSync(state, { throwIfNoEntry: false })?.isSymbolicLink()) rmSync(state);
  };
  return { what: `delete the coordinator's state in ${directory ?? state}`, details: [], apply };
}
