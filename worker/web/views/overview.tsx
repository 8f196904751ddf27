/**
 * All dataservices, the worst first.
 *
 * A single one is followed live. Several are polled, because each stream keeps a Durable Object active: two for a whole
 * day would use up the duration of Cloudflare's free plan, and that would stop failovers.
 */
import { useLayoutEffect, useState } from "hono/jsx/dom";
import { formatDurationInAnyUnit } from "#shared/domain/durations.ts";
import { ENGINES } from "#shared/domain/engines.ts";
import type { Status } from "#shared/protocol/api.ts";
import { describeApiError, type Api } from "../api.ts";
import { describeMemberState, formatClock } from "../format.ts";
import { keepFresh } from "../refresh.ts";
import { useLiveDataservice } from "../resource.ts";
import { summarize } from "../verdict.ts";
import { Icon } from "./icon.tsx";
import { OtherCoordinator } from "./other-coordinator.tsx";
import { Table } from "./panel.tsx";
import { Sentence } from "./problems.tsx";

const MIN_REFRESH_MS = 5_000;
/** At rest, each dataservice costs 1,440 requests a day. */
const MAX_REFRESH_MS = 60_000;
const DRAW_EVERY_MS = 300;
/** Concurrent requests are limited, because a burst would delay the agents' polls. */
const MAX_CONCURRENT = 4;

/** The last status, and why there is no newer one. The status is kept after an error, because it names the standby. */
interface StatusResult {
  status?: Status;
  errorText?: string;
  receivedWallMs?: number;
}

interface OverviewProps {
  api: Api;
  names: string[];
  signOut: (reason: string) => void;
}

export function Overview({ api, names, signOut }: OverviewProps) {
  const followed = names.length === 1 ? (names[0] ?? null) : null;
  const { snapshot } = useLiveDataservice(api, followed, signOut);
  const polled = useStatuses(api, names);
  const results = followed === null ? polled : new Map([[followed, snapshot]]);
  const oldestMs = Math.min(
    ...[...results.values()].flatMap(({ errorText, receivedWallMs }) => (errorText ? [] : (receivedWallMs ?? []))),
  );
  const rows = names
    .map((name) => {
      const result = results.get(name);
      const [status, errorText] = [result?.status ?? undefined, result?.errorText ?? undefined];
      const { tone, headline, urgency } = summarize(status, errorText);
      const cells = [
        <span>
          <Icon tone={tone} /> <a href={`#${name}`}>{name}</a>
        </span>,
        ...(status && !errorText ? buildFigureCells(status) : ["", "", "", "", ""]),
        <div class={tone === "bad" ? "trouble" : ""}>
          <Sentence text={headline} />
          {status && <OtherCoordinator status={status} isLost={errorText !== undefined} />}
        </div>,
      ];
      return { key: name, cells, urgency };
    })
    .toSorted((a, b) => a.urgency - b.urgency);
  return (
    <section aria-labelledby="dataservices">
      <h2 id="dataservices">Dataservices</h2>
      <div class="card panel overview">
        <Table heads={["Name", "Engine", "Primary", "Online", "Lag", "Backup's age", "State"]} rows={rows} />
      </div>
      {oldestMs < Infinity && (followed === null || snapshot.isDelayed) ? (
        <p class="soft">As of {formatClock(oldestMs)}. Click to refresh.</p>
      ) : null}
    </section>
  );
}

function useStatuses(api: Api, names: string[]): ReadonlyMap<string, StatusResult> {
  const [shown, setShown] = useState(new Map<string, StatusResult>());
  useLayoutEffect(() => {
    document.title = "Dataservices · Interrex";
    if (names.length === 1) return undefined;
    const results = new Map<string, StatusResult>();
    const unwanted = new AbortController();
    const { signal } = unwanted;
    let hasChanged = false;
    const work = async (waiting: Set<string>): Promise<void> => {
      for (const name of waiting) {
        if (signal.aborted || document.hidden) return;
        waiting.delete(name);
        const result = await api.status(name).catch(describeApiError);
        results.set(
          name,
          typeof result === "string"
            ? { ...results.get(name), errorText: result }
            : { status: result, receivedWallMs: Date.now() },
        );
        hasChanged = true;
      }
    };
    const refresh = async (): Promise<void> => {
      const waiting = new Set(names);
      await Promise.all(Array.from({ length: MAX_CONCURRENT }, () => work(waiting)));
    };
    const draw = (): void => {
      if (hasChanged) setShown(new Map(results));
      hasChanged = false;
    };
    keepFresh(refresh, { minMs: MIN_REFRESH_MS, maxMs: MAX_REFRESH_MS, signal });
    const timer = setInterval(draw, DRAW_EVERY_MS);
    return () => {
      clearInterval(timer);
      unwanted.abort();
    };
  }, [api, names]);
  return shown;
}

function buildFigureCells(status: Status): string[] {
  const { datasources, primary, backups } = status;
  const engine = datasources.find(({ position }) => position !== null)?.position?.engine;
  const online = datasources.filter((each) => describeMemberState(each, status).word === "ONLINE");
  const lags = online.flatMap(({ role, latencyMs }) => (role === "replica" ? (latencyMs ?? []) : []));
  return [
    engine ? ENGINES[engine].title : "",
    primary ?? "none",
    `${online.length} of ${datasources.length}`,
    lags.length > 0 ? formatDurationInAnyUnit(Math.max(...lags)) : "",
    typeof backups?.ageMs === "number" ? formatDurationInAnyUnit(backups.ageMs) : "none",
  ];
}
