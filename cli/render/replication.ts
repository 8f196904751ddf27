/** Renders one member's replication, the topology of a dataservice, and the list of dataservices. */
import { positionNumber } from "#shared/domain/position.ts";
import type { DatasourceStatus, Status } from "#shared/protocol/api.ts";
import { formatTable } from "./columns.ts";
import { roleWord } from "./ls.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

/** `stored` and `applied` are log positions, in the numbers that `ls` shows as progress. Null means unknown. */
export interface ReplicatorSummary extends Pick<DatasourceStatus, "member" | "latencyMs"> {
  dataservice: string;
  role: DatasourceStatus["role"];
  state: DatasourceStatus["replicator"]["state"];
  upstream: string | null;
  stored: number | null;
  applied: number | null;
  /** The member's problems, as `ls` words them. */
  problems: string[];
}

export function summarizeReplicator(
  { dataservice, problems }: Status,
  datasource: DatasourceStatus,
): ReplicatorSummary {
  const { member, position, progress: applied, latencyMs } = datasource;
  const { role, state, upstream } = datasource.replicator;
  const stored = position && positionNumber(position);
  const own = problems.filter((problem) => problem.member === member).map(({ detail }) => detail);
  return { dataservice, member, role, state, upstream, stored, applied, latencyMs, problems: own };
}

/** Uses the field names that scripts look for in the status of Tungsten's replicator. As there, -1 means unknown. */
export function renderReplicator(replicator: ReplicatorSummary): string {
  const { dataservice, member, role, state, upstream, stored, applied, latencyMs, problems } = replicator;
  const rows = {
    appliedLastSeqno: applied ?? -1,
    appliedLatency: (latencyMs === null ? -1 : latencyMs / 1_000).toFixed(3),
    master: upstream ?? "NONE",
    maximumStoredSeqNo: stored ?? -1,
    pendingError: problems.join(" ") || "NONE",
    role: roleWord(role),
    serviceName: dataservice,
    sourceId: member,
    state: state.toUpperCase(),
  };
  const cells = Object.entries(rows).map(([name, value]) => [name, sanitize(String(value))]);
  return `${formatTable(cells, { separator: ": " }).join("\n")}\n`;
}

export interface Topology extends Pick<Status, "dataservice" | "primary"> {
  members: (Pick<DatasourceStatus, "member" | "role" | "state"> & {
    replicator: ReplicatorSummary["state"];
    upstream: string | null;
  })[];
}

export function buildTopology({ dataservice, primary, datasources }: Status): Topology {
  const members = datasources.map(({ member, role, state, replicator }) => ({
    member,
    role,
    state,
    replicator: replicator.state,
    upstream: replicator.upstream,
  }));
  return { dataservice, primary, members };
}

/** Lists the primary first, then its replicas, and then all other members. */
export function renderTopology({ dataservice, primary, members }: Topology): string {
  const rank = ({ member, upstream }: Topology["members"][number]): number =>
    member === primary ? 0 : primary !== null && upstream === primary ? 1 : 2;
  const lines = members
    .toSorted((a, b) => rank(a) - rank(b))
    .map((each) => {
      const { member, role, state, replicator, upstream } = each;
      const source = upstream === null ? "" : `, master=${upstream}`;
      const parts = `${roleWord(role)}:${state.toUpperCase()}${source}, replicator=${replicator.toUpperCase()}`;
      return `${rank(each) === 1 ? "  +- " : ""}${member}(${parts})\n`;
    });
  return `DATASERVICE '${dataservice}'\n${lines.join("")}`;
}

type ServiceSummary = Pick<Status, "dataservice" | "primary" | "policy"> & { members: number; online: number };

/** `alpha(master=db1, policy=AUTOMATIC, online=3/3)` */
export function renderService({ dataservice, primary, policy, members, online }: ServiceSummary): string {
  return `${dataservice}(master=${primary ?? "NONE"}, policy=${policy.toUpperCase()}, online=${online}/${members})`;
}
