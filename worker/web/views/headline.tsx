/**
 * The headline that says whether clients can write, and the key facts of the dataservice. The headline also sets the
 * tab's title and icon.
 */
import type { VerificationSummary } from "#shared/domain/backup.ts";
import { type ArchiveSummary, formatRecoveryWindow } from "#shared/domain/archive.ts";
import { useEffect } from "hono/jsx/dom";
import { formatDurationInAnyUnit } from "#shared/domain/durations.ts";
import type { Status } from "#shared/protocol/api.ts";
import type { Snapshot } from "../live.ts";
import { formatClock } from "../format.ts";
import { computeWriteVerdict, type WriteVerdict } from "../verdict.ts";
import { Icon } from "./icon.tsx";
import { formatWatchNotice } from "#shared/protocol/watch.ts";

export function Headline({ snapshot, status }: { snapshot: Snapshot; status: Status }) {
  const { errorText, receivedWallMs, isDelayed } = snapshot;
  const isStale = errorText !== null && receivedWallMs !== null;
  const { tone, headline }: WriteVerdict = isStale
    ? { tone: "busy", headline: errorText }
    : computeWriteVerdict(status);
  useEffect(() => {
    document.title = `${headline} · ${status.dataservice}`;
    document.querySelector("link[rel=icon]")?.setAttribute("href", buildFaviconUrl(tone));
  }, [headline, tone, status.dataservice]);
  return (
    <div class={`verdict ${tone}`}>
      <Icon tone={tone} />
      <p role="status" class="headline">
        {headline}
      </p>
      {status.watch && !isStale ? <p>{formatWatchNotice(status).replaceAll("`", "\u0022")}</p> : null}
      {receivedWallMs !== null && (isStale || isDelayed) ? (
        <p>
          What you see is from {formatClock(receivedWallMs)}.{" "}
          {isStale ? "A healthy primary continues writing meanwhile." : "Live updates do not arrive: click to refresh."}
        </p>
      ) : null}
    </div>
  );
}

export function Facts({ status }: { status: Status }) {
  return (
    <dl class="facts">
      {listFacts(status).map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

const POLICY_TEXTS: Record<Status["policy"], string> = {
  automatic: "automatic",
  manual: "manual: no automatic failover",
  maintenance: "maintenance: no automatic failover, and nothing is restarted",
};

const DOUBT_TEXTS = { broken: "not synchronous as promised", unseen: "set to synchronous, but not confirmed now" };

function describeRecoverable({ windows, isCurrent, ageMs }: ArchiveSummary): string {
  const newest = windows.at(-1);
  return (
    (newest ? formatRecoveryWindow(newest) : "no moment") +
    (isCurrent ? "" : `, as seen ${formatDurationInAnyUnit(ageMs)} ago`)
  );
}

function provedText({ proved, hasFailed }: VerificationSummary): string {
  const name = proved?.label.split("/").at(-1);
  const text = proved
    ? `${formatDurationInAnyUnit(proved.ageMs)} ago, of ${name}, in ${formatDurationInAnyUnit(proved.tookMs)}`
    : "never";
  return hasFailed ? `${text}; the last verification has failed` : text;
}

function backupAge(ageMs: number | null): string {
  return ageMs === null ? "none" : `${formatDurationInAnyUnit(ageMs)} old`;
}

function listFacts({ policy, durability, epoch, coordinator, sites = [], backups, watch }: Status): [string, string][] {
  if (watch) return [["Coordinator", coordinator.standing ?? coordinator.state]];
  const { mode, k, members, doubt } = durability;
  const awaited = k === 0 ? "no replica acknowledges" : `synchronous: ${k} of ${members.join(", ")}`;
  const synchronous = doubt ? DOUBT_TEXTS[doubt.kind] : awaited;
  return [
    ["Policy", POLICY_TEXTS[policy]],
    ["Replication", mode === "async" ? "asynchronous" : synchronous],
    ...sites.filter(({ isActive }) => isActive).map(({ name }): [string, string] => ["Active site", name]),
    ...(backups ? [["Last good backup", backupAge(backups.ageMs)] as [string, string]] : []),
    ...(backups?.archive ? [["Recoverable", describeRecoverable(backups.archive)] as [string, string]] : []),
    ...(backups?.verification ? [["Restore proved", provedText(backups.verification)] as [string, string]] : []),
    ["Epoch", String(epoch)],
    ["Coordinator", coordinator.standing ?? coordinator.state],
    ...(coordinator.standby ? [["Standby", coordinator.standby.state] as [string, string]] : []),
  ];
}

const COLOURS: Record<WriteVerdict["tone"], string> = { good: "#12794a", busy: "#b87503", bad: "#c9302c" };

function buildFaviconUrl(tone: WriteVerdict["tone"]): string {
  const picture = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 20 20"><circle cx="10" cy="10" r="9" fill="${COLOURS[tone]}"/></svg>`;
  return `data:image/svg+xml,${encodeURIComponent(picture)}`;
}
