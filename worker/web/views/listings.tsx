/** The views that list backups, configuration, production readiness and operations. */
import { formatDurationInAnyUnit } from "#shared/domain/durations.ts";
import { type ProductionItem, UNKNOWN_LACK } from "#shared/domain/production.ts";
import type { OperationStatus } from "#shared/protocol/api.ts";
import type { Backup, BackupList } from "#shared/protocol/backups.ts";
import type { Config } from "#shared/protocol/config.ts";
import type { Differences } from "#shared/protocol/differences.ts";
import { formatRequester } from "#shared/protocol/event-filter.ts";
import { formatClock } from "../format.ts";
import type { ResourceSource } from "../resource.ts";
import { Panel, type PanelRow, Table } from "./panel.tsx";
import { Remedy, Sentence } from "./problems.tsx";
import {
  renderArchive,
  CONFIG_STATES,
  EFFECT_TEXTS,
  labelDifference,
  renderWarnings,
  formatJobSize,
  shellLine,
} from "#shared/protocol/listing-text.ts";

const NOTHING_SET =
  "Nothing is set: each server uses only its host's own files. `rex help config` shows how to change that.";

const preformatted = (text: string, otherwise = "") =>
  text.trim() ? <pre>{text.trim()}</pre> : <Remedy text={otherwise} />;

const highlight = (text: string, isBad: boolean) => <span class={isBad ? "trouble" : ""}>{text}</span>;
const resultCell = (state: string, code = "") => highlight(code ? `${state}: ${code}` : state, state === "failed");
const formatElapsed = ({ startedWallMs, endedWallMs }: Backup | OperationStatus): string =>
  endedWallMs === null ? "" : formatDurationInAnyUnit(endedWallMs - startedWallMs);

const JOB_HEADS = ["Began", "Member", "State", "Took"];

function jobRow(job: Backup, ...more: PanelRow["cells"]): PanelRow {
  const { id, startedWallMs, member, state, code, label, detail } = job;
  const about = <div>{[label, preformatted(`${detail}\n${renderWarnings(job)}`)]}</div>;
  return {
    key: id,
    cells: [formatClock(startedWallMs), member, resultCell(state, code), formatElapsed(job), ...more, about],
  };
}

const backupRow = (backup: Backup): PanelRow =>
  jobRow(backup, formatJobSize(backup), resultCell(backup.verified ?? "none"));

function backupList({ backups, archive }: BackupList) {
  if (backups.length === 0 && !archive) return <Remedy text="There is no backup yet: `rex backup` takes one." />;
  return (
    <>
      {preformatted(
        archive ? renderArchive(archive) : "",
        "No agent reports an archive, so no recoverable time is known.",
      )}
      <Table heads={[...JOB_HEADS, "Size", "Verification", "Backup"]} rows={backups.map(backupRow)} />
    </>
  );
}

const verificationList = ({ verifications }: { verifications: Backup[] }) =>
  verifications.length === 0 ? (
    <Remedy text="No restore has been proved yet: `rex backup verify` does that." />
  ) : (
    <Table heads={[...JOB_HEADS, "Backup"]} rows={verifications.map((each) => jobRow(each))} />
  );

export function Backups({ source }: { source: ResourceSource }) {
  return (
    <>
      <Panel title="Backups and recoverable times" source={source} path="backups" show={backupList} />
      <Panel title="Verifications" source={source} path="verifications" show={verificationList} />
    </>
  );
}

function configTables({ number, wallMs, settings, hba, change, members }: Config) {
  const values = Object.entries(settings).map(([key, value]) => ({ key, cells: [key, <code>{value || "''"}</code>] }));
  const rules = hba.map((line, key) => ({ key, cells: [<code>{line}</code>] }));
  const memberRows = members.map(({ name, number: version, state, detail }) => {
    const text = [CONFIG_STATES[state], detail].filter(Boolean).join(": ") || "up to date";
    return { key: name, cells: [name, String(version ?? "unknown"), <Sentence text={text} />] };
  });
  return (
    <>
      <Remedy text={wallMs === null ? NOTHING_SET : `Version ${number}, of ${formatClock(wallMs)}.`} />
      <Remedy text={change ? `Operation ${change.op} (version ${change.number}) waits for ${change.waitsFor}.` : ""} />
      <Table heads={["Setting", "Value"]} rows={values} />
      <Table heads={["pg_hba.conf"]} rows={rules} />
      <Table heads={["Member", "Version", "State"]} rows={memberRows} />
    </>
  );
}

function differenceTable({ primary, members, allowed }: Differences) {
  const value = (text: string | null) => (text === null ? "(none)" : <code>{text || "''"}</code>);
  const notes = members.flatMap(({ member, unread, differences }) => {
    if (unread !== "") return `The present configuration of ${member} is unknown: ${unread}.`;
    if (member === primary || differences?.length) return [];
    return `${member} ${differences ? "is configured like" : "was not compared with"} the primary ${primary}.`;
  });
  const rows = members.flatMap((each) =>
    (each.differences ?? []).map((difference) => {
      const { name, effect, onPrimary, onMember } = difference;
      const label = labelDifference(each, difference);
      const verdict = highlight(label + EFFECT_TEXTS[effect], label === "FAIL");
      return {
        key: `${each.member} ${name}`,
        cells: [`${each.member}: ${name}`, verdict, value(onPrimary), value(onMember)],
      };
    }),
  );
  return (
    <>
      <Table heads={["Difference", "Verdict", `On ${primary}`, "On the replica"]} rows={rows} />
      <Remedy text={members.length > 1 ? notes.join(" ") : "There is no replica."} />
      <Remedy text={allowed.length > 0 ? `Allowed to differ: ${allowed.join(", ")}` : ""} />
    </>
  );
}

export function Configuration({ source }: { source: ResourceSource }) {
  return (
    <>
      <Panel title="Set for all members" source={source} path="config" show={configTables} />
      <Panel title="Differences, as last reported" source={source} path="differences" show={differenceTable} />
    </>
  );
}

const productionRow = ({ topic, lacks, detail, commands }: ProductionItem): PanelRow => ({
  key: topic,
  cells: [
    topic,
    <span class={lacks === null ? "state online" : "state warn"}>
      {lacks === null ? "ok" : lacks === UNKNOWN_LACK ? "unknown" : "lacking"}
    </span>,
    <div>{[<Sentence text={detail} />, preformatted(commands.map(shellLine).join("\n"))]}</div>,
  ],
});

const productionTable = ({ items }: { items: ProductionItem[] }) => (
  <Table heads={["Topic", "State", "Finding"]} rows={items.map(productionRow)} />
);

export function Production({ source }: { source: ResourceSource }) {
  return <Panel title="Readiness for production" source={source} path="production" show={productionTable} />;
}

function operationRow(operation: OperationStatus): PanelRow {
  const { op, command, requestedBy, by, state, code, startedWallMs, transcript } = operation;
  const steps = transcript.length > 0 && (
    <details>
      <summary>Transcript</summary>
      {preformatted(transcript.join("\n"))}
    </details>
  );
  const requester = by === undefined ? requestedBy : formatRequester(by);
  return {
    key: op,
    cells: [
      `${op}: ${command}`,
      resultCell(state, code),
      formatClock(startedWallMs),
      formatElapsed(operation),
      requester,
      steps,
    ],
  };
}

const operationList = ({ operations }: { operations: OperationStatus[] }) => (
  <Table heads={["Operation", "Result", "Began", "Took", "By", "Details"]} rows={operations.map(operationRow)} />
);

export function Operations({ source }: { source: ResourceSource }) {
  return <Panel title="The newest operations" source={source} path="operations" show={operationList} />;
}
