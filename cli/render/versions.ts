/** The line below `ls` and `members` that says which version runs where. */
import type { Status } from "#shared/protocol/api.ts";
import { agentVersions } from "#shared/protocol/versions.ts";
import { sanitize } from "./text.ts";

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
