/** The line below `ls` and `members` that says which version runs where. */
import type { Status } from "#shared/protocol/api.ts";
import { agentVersions } from "#shared/protocol/versions.ts";
import { plain } from "./text.ts";

/**
 * Ends in a newline. Empty with an older coordinator. Also empty if all versions are equal, unless `showAlways` is set.
 */
export function renderVersions(status: Status, isWanted: boolean): string {
  const { version: own } = status.coordinator;
  const agents = [...agentVersions(status)];
  if (own === undefined || (!isWanted && agents.every(([, version]) => version === own))) return "";
  const parts = [...new Set(agents.map(([, version]) => version))].map((version) => {
    const hosts = agents.filter(([, its]) => its === version).map(([host]) => host);
    return `${version} on ${hosts.join(", ")}`;
  });
  return `${plain(`Versions: coordinator ${own}${parts.length === 0 ? "" : `; agents ${parts.join("; ")}`}.`)}\n`;
}
