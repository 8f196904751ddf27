/** Backups, configuration, readiness and operations. Where the console has a text, that text is shown. */
import type { ProductionItem } from "#shared/domain/production.ts";
import type { OperationStatus } from "#shared/protocol/api.ts";
import type { Backup, BackupList } from "#shared/protocol/backups.ts";
import type { Config } from "#shared/protocol/config.ts";
import type { Differences } from "#shared/protocol/differences.ts";
import { renderArchive } from "../../../cli/render/archive.ts";
import { renderConfig } from "../../../cli/render/config.ts";
import { renderDifferences } from "../../../cli/render/differences.ts";
import { renderVerifications, renderWarnings, sizeOf } from "../../../cli/render/jobs.ts";
import { renderOperation } from "../../../cli/render/lists.ts";
import { shellLine } from "../../../cli/render/production.ts";
import { clock, duration } from "../format.ts";
import type { Source } from "../resource.ts";
import { Panel, Table } from "./panel.tsx";
import { Remedy, Sentence } from "./problems.tsx";

const shown = (text: string, otherwise = "") => (text.trim() ? <pre>{text.trim()}</pre> : <Remedy text={otherwise} />);

const backupRow = (backup: Backup) => (
  <tr key={backup.id}>
    <td>{clock(backup.startedWallMs)}</td>
    <td>{backup.member}</td>
    <td class={backup.state === "failed" ? "trouble" : ""}>{`${backup.state} ${backup.code ?? ""}`}</td>
    <td>{backup.endedWallMs === null ? "" : duration(backup.endedWallMs - backup.startedWallMs)}</td>
    <td>{sizeOf(backup)}</td>
    <td class={backup.verified === "failed" ? "trouble" : ""}>{backup.verified ?? "none"}</td>
    <td>
      {backup.label} {shown(`${backup.detail}\n${renderWarnings(backup)}`)}
    </td>
  </tr>
);

function backupList({ backups, archive }: BackupList) {
  if (backups.length === 0 && !archive) return <Remedy text="There is no backup yet: `rex backup` takes one." />;
  return (
    <>
      {shown(archive ? renderArchive(archive) : "", "No agent reports an archive, so no recoverable time is known.")}
      <Table heads={["Began", "Member", "State", "Took", "Size", "Verification", "Backup"]}>
        {backups.map(backupRow)}
      </Table>
    </>
  );
}

const verificationList = ({ verifications }: { verifications: Backup[] }) =>
  shown(renderVerifications(verifications), "No restore has been proved yet: `rex backup verify` does that.");

export function Backups({ source }: { source: Source }) {
  return (
    <>
      <Panel title="Backups and recoverable times" source={source} path="backups" show={backupList} />
      <Panel title="Verifications" source={source} path="verifications" show={verificationList} />
    </>
  );
}

const configText = (config: Config) => shown(renderConfig(config));
const differencesText = (found: Differences) => shown(renderDifferences(found), "There is no replica.");

export function Configuration({ source }: { source: Source }) {
  return (
    <>
      <Panel title="Set for all members" source={source} path="config" show={configText} />
      <Panel title="Differences, as last reported" source={source} path="differences" show={differencesText} />
    </>
  );
}

const productionTable = ({ items }: { items: ProductionItem[] }) => (
  <Table heads={["Topic", "State", "Finding"]}>
    {items.map(({ topic, lacks, detail, commands }) => (
      <tr key={topic}>
        <td>{topic}</td>
        <td>
          <span class={lacks === null ? "state online" : "state warn"}>{lacks === null ? "ok" : "lacking"}</span>
        </td>
        <td>
          <Sentence text={detail} />
          {shown(commands.map(shellLine).join("\n"))}
        </td>
      </tr>
    ))}
  </Table>
);

export function Production({ source }: { source: Source }) {
  return <Panel title="Readiness for production" source={source} path="production" show={productionTable} />;
}

const operationList = ({ operations }: { operations: OperationStatus[] }) => (
  <div>
    {operations
      .toSorted((a, b) => b.op - a.op)
      .map((each) => (
        <details key={each.op}>
          <summary class={each.state === "failed" ? "trouble" : ""}>{renderOperation(each)}</summary>
          {shown(each.transcript.join("\n"), "It has no transcript.")}
        </details>
      ))}
  </div>
);

export function Operations({ source }: { source: Source }) {
  return <Panel title="The newest operations" source={source} path="operations" show={operationList} />;
}
