/** The line below `ls` and `members` that says which version runs where. */
import { RELEASE, UPGRADE_COORDINATOR } from "#shared/domain/version.ts";
import type { Status } from "#shared/protocol/api.ts";
import { agentVersions } from "#shared/protocol/versions.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

/**
 * Says why agents may be silent if the coordinator is older than this console; otherwise returns "". A coordinator
 * refuses newer agents before it records anything about them, so only the console can tell.
 */
export function renderOldCoordinator({ coordinator: { version }, datasources, routers }: Status): string {
  const silent = [
    ...datasources.filter(({ manager }) => manager.state === "stopped").map(({ member }) => member),
    ...routers.filter(({ state }) => state === "offline").map(({ host }) => host),
  ];
  if (version === undefined || silent.length === 0 || !isEarlierSeries(version, RELEASE)) return "";
  const cause = `The coordinator runs ${version}, which is older than this rex (${RELEASE}), and refuses newer agents.`;
  return `${sanitize(`${cause} If ${silent.join(", ")} has been upgraded, that is why it does not report: ${UPGRADE_COORDINATOR}.`)}\n`;
}

/** A patch release changes no protocol. */
function isEarlierSeries(version: string, other: string): boolean {
  const series = (text: string): string => text.split(".", 2).join(".");
  return series(version).localeCompare(series(other), "en", { numeric: true }) < 0;
}

/**
 * Returns the line, with its newline. Returns "" if the coordinator is too old to report its version. Without
 * `showAlways`, it also returns "" if all versions are equal.
 */
export function renderVersions(status: Status, showAlways: boolean): string {
  const { version: coordinatorVersion } = status.coordinator;
  const agents = [...agentVersions(status)];
  if (
    coordinatorVersion === undefined ||
    (!showAlways && agents.every(([, version]) => version === coordinatorVersion))
  )
    return "";
  const parts = [...new Set(agents.map(([, version]) => version))].map((version) => {
    const hosts = agents.filter(([, hostVersion]) => hostVersion === version).map(([host]) => host);
    return `${version} on ${hosts.join(", ")}`;
  });
  return `${sanitize(`Versions: coordinator ${coordinatorVersion}${parts.length === 0 ? "" : `; agents ${parts.join("; ")}`}.`)}\n`;
}
