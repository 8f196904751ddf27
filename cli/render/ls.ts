/**
 * Renders the status screen, as a pure function of the status. Only here do primary and replica become the `master` and
 * `slave` that operators' scripts look for.
 */
import type { DatasourceStatus, Status } from "#shared/protocol/api.ts";
import { box, formatStatusTime } from "./text.ts";
import { reasonRow, reasonText } from "./reason.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

export interface LsOptions {
  /** The width between the two bars of a row. */
  width: number;
  blankLineBetweenBoxes: boolean;
  /** An IANA time zone. */
  timeZone: string;
  /** Colours the word in a STATUS row. It may add only zero-width escape sequences. */
  paint: (word: DatasourceStatus["status"], text: string) => string;
}

/** The layout that scripts expect: 81 characters wide, joined boxes, UTC, no colours. */
export const PLAIN_LS: LsOptions = {
  width: 81,
  blankLineBetweenBoxes: false,
  timeZone: "UTC",
  paint: (_word, text) => text,
};

/** The whole screen, ending in a newline. */
export function renderLs(status: Status, options: LsOptions): string {
  const { name, state, url, standby } = status.coordinator;
  const boxes = status.datasources.map((datasource) => renderDatasource(datasource, status.dataservice, options));
  return [
    `COORDINATOR[${sanitize(name)}:${status.watch ? "WATCHING" : status.policy.toUpperCase()}:${(status.coordinator.standing ?? state).toUpperCase()}]\n`,
    url === undefined ? "" : `DECIDING[${sanitize(url)}]\n`,
    standby ? `STANDBY[${sanitize(standby.url)}:${standby.state.toUpperCase()}]\n` : "",
    status.sites ? `\nSITES:\n${lines(box([siteRows(status)], options.width))}` : "",
    `\nROUTERS:\n`,
    lines(box([status.routers.map(routerRow)], options.width)),
    `\nDATASOURCES:\n`,
    boxes.join(options.blankLineBetweenBoxes ? "\n" : ""),
  ].join("");
}

/** One datasource's box, ending in a newline. */
export function renderDatasource(datasource: DatasourceStatus, dataservice: string, options: LsOptions): string {
  if (datasource.isUnknown) return renderUnknown(datasource, options);
  const reason = reasonRow(datasource, dataservice);
  const word = datasource.status.toUpperCase();
  const rows = [
    headRow(datasource, dataservice),
    `STATUS [${word}] [${formatStatusTime(datasource.sinceWallMs, options.timeZone)}]`,
    ...(reason === null ? [] : [`REASON[${reason}]`]),
  ];
  const text = lines(box([rows, componentRows(datasource)], options.width));
  return text.replace(`|STATUS [${word}]`, `|STATUS [${options.paint(datasource.status, word)}]`);
}

function renderUnknown({ member, role }: DatasourceStatus, { width }: LsOptions): string {
  const rows = [`${member}(${roleWord(role)}:UNKNOWN)`, "STATUS [UNKNOWN]", "REASON[NOT HEARD BY THIS COORDINATOR]"];
  return lines(box([rows], width));
}

/** `east(ACTIVE, members=db1 db2, routers=app1, online=2/2)` */
export function siteRows({ sites = [], datasources }: Status): string[] {
  const online = new Set(
    datasources
      .filter(({ state, manager }) => state === "online" && manager.state === "online")
      .map(({ member }) => member),
  );
  return sites.map(({ name, isActive, members, routers }) => {
    const hosts = Object.entries({ members, routers }).flatMap(([kind, names]) =>
      names.length > 0 ? `${kind}=${names.join(" ")}` : [],
    );
    const health = `online=${members.filter((member) => online.has(member)).length}/${members.length}`;
    return `${name}(${[isActive ? "ACTIVE" : "PASSIVE", ...hosts, health].join(", ")})`;
  });
}

function routerRow(router: Status["routers"][number]): string {
  const state = router.state === "on-hold" ? "ON HOLD" : router.state.toUpperCase();
  return `${sanitize(router.name)}[${router.pid}](${state}, created=${router.created}, active=${router.active})`;
}

function headRow(datasource: DatasourceStatus, dataservice: string): string {
  const reason = reasonText(datasource, dataservice);
  const state = datasource.state.toUpperCase() + (reason === null ? "" : `(${reason})`);
  return `${datasource.member}(${[`${roleWord(datasource.role)}:${state}`, ...progressParts(datasource)].join(", ")})`;
}

/**
 * Returns the `progress` and `latency` fields of a datasource's first row. They are left out if the state of
 * replication is unknown. If replication is stopped, scripts expect -1.
 */
function progressParts(datasource: DatasourceStatus): string[] {
  const label = datasource.role === "primary" ? "THL latency" : "latency";
  const { progress, latencyMs } = datasource;
  switch (datasource.replicator.state) {
    case "unknown":
      return [];
    case "offline":
      return ["progress=-1", `${label}=-1.000`];
    case "online":
    case "synchronizing":
    case "degraded":
      return [
        ...(progress === null ? [] : [`progress=${progress}`]),
        ...(latencyMs === null ? [] : [`${label}=${(latencyMs / 1_000).toFixed(3)}`]),
      ];
  }
}

function componentRows(datasource: DatasourceStatus): string[] {
  const { manager, dataserver, connections } = datasource;
  return [
    `  MANAGER(state=${manager.state.toUpperCase()})`,
    `  REPLICATOR(${replicatorParts(datasource.replicator).join(", ")})`,
    `  DATASERVER(state=${dataserver.state === "unknown" ? NOT_AVAILABLE : dataserver.state.toUpperCase()})`,
    `  CONNECTIONS(created=${connections.created}, active=${connections.active})`,
  ];
}

const NOT_AVAILABLE = "STATUS NOT AVAILABLE";

function replicatorParts(replicator: DatasourceStatus["replicator"]): string[] {
  if (replicator.state === "unknown") return [`state=${NOT_AVAILABLE}`];
  const upstream =
    replicator.role === "replica" && replicator.upstream !== null ? [`master=${replicator.upstream}`] : [];
  return [`role=${roleWord(replicator.role)}`, ...upstream, `state=${replicator.state.toUpperCase()}`];
}

export function roleWord(role: DatasourceStatus["role"]): string {
  return role === "primary" ? "master" : "slave";
}

function lines(rows: readonly string[]): string {
  return rows.map((line) => `${line}\n`).join("");
}
