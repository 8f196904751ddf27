/** Checks that no other failover manager, such as Patroni or repmgr, controls the server. */
import {
  hasLeftFiles,
  MANAGERS,
  findPresence,
  formatManagerRemedy,
  type Manager,
  type ManagerSearchPaths,
} from "../../../os/managers.ts";
import { failing, type Requirement, type CheckFinding, passing } from "../../requirements.ts";

export const OTHER_MANAGER: Requirement<ManagerSearchPaths> = {
  code: "other-manager",
  line: "no other manager",
  must: "no Patroni or pg_auto_failover that has managed the data directory runs, or starts with the host",
  setup: "stops",
  sameAs: ["other-manager-back"],
  evaluate: (location) => checkManager((manager) => hasLeftFiles(manager, location.dataDirectory), location),
};

export const MANAGERS_LIBRARY: Requirement<{ settings: Readonly<Record<string, string>>; units?: string }> = {
  code: "other-managers-library",
  line: "no other manager's library",
  must: "no repmgr or pg_auto_failover whose library the server has loaded runs, or starts with the host",
  setup: "stops",
  sameAs: ["other-manager-back"],
  evaluate: ({ settings: { shared_preload_libraries: loaded = "", data_directory: dataDirectory = "" }, units }) =>
    checkManager(({ library }) => library !== null && loaded.includes(library), { dataDirectory, units }),
};

/**
 * A retired manager leaves its files and its library behind. So the check fails only if the manager still runs or
 * starts at boot.
 */
function checkManager(hasManaged: (manager: Manager) => boolean, location: ManagerSearchPaths): CheckFinding {
  const manager = MANAGERS.find(hasManaged);
  if (manager === undefined) return passing("no trace of one");
  const presence = findPresence(manager, location);
  const state = presence.processes.length > 0 ? "runs" : presence.enabled.length > 0 ? "starts with this host" : null;
  if (state === null) return passing(`${manager.title} has managed this server, and does not run any more`);
  return failing(`${manager.title} manages this server, and ${state}`, formatManagerRemedy(presence));
}
