/** The figures that a member's card shows, each with its name. */
import { ENGINE_TITLES, positionNumber, unitOf, type EngineName, type Position } from "#shared/domain/position.ts";
import type { DatasourceStatus, Status } from "#shared/protocol/api.ts";
import { duration } from "./format.ts";

export function figuresOf(datasource: DatasourceStatus, status: Status): [string, string][] {
  const { member, role, latencyMs, position, connections, dataserver, manager, sinceWallMs } = datasource;
  const { lease, wallMs = Date.now() } = status;
  const figures: [string, string][] = [
    ["Sessions", `${connections.active} open`],
    ["Unchanged for", duration(Math.max(0, wallMs - sinceWallMs))],
    [
      ENGINE_TITLES[dataserver.engine as EngineName],
      dataserver.state === "online" ? dataserver.version : SERVER_WORDS[dataserver.state],
    ],
    ["Log position", position ? placeOf(position) : "unknown"],
  ];
  if (manager.state === "stopped") figures.unshift(["Agent", "not heard"]);
  if (role === "replica") figures.unshift(["Lag", latencyMs === null ? "unknown" : duration(latencyMs)]);
  if (lease?.member === member) figures.unshift(["Lease", leaseText(lease)]);
  return figures;
}

const SERVER_WORDS = { stopped: "stopped", unknown: "does not answer" };

/** As the server's own administrators write it: only PostgreSQL has LSNs. */
function placeOf(position: Position): string {
  return unitOf(position.engine) === "bytes" ? position.lsn : `transaction ${positionNumber(position)}`;
}

function leaseText({ leftMs }: NonNullable<Status["lease"]>): string {
  if (leftMs === null) return "has no end";
  return leftMs === 0 ? "over" : `${(leftMs / 1_000).toFixed(1)} s left`;
}
