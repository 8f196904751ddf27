/** Extracts the agents' versions from a status. */
import type { Status } from "./api.ts";

/** The agents' versions by host, members first. A host whose version is unknown is left out. */
export function agentVersions({ datasources, routers }: Status): Map<string, string> {
  const hosts = [...datasources.map(({ member, manager }) => ({ host: member, ...manager })), ...routers];
  return new Map(hosts.flatMap(({ host, version }) => (version === undefined ? [] : [[host, version] as const])));
}
