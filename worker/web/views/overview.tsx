/** All dataservices, the worst first. */
import { useLayoutEffect, useState } from "hono/jsx/dom";
import { formatDurationInAnyUnit } from "#shared/domain/durations.ts";
import { ENGINES } from "#shared/domain/engines.ts";
import type { Status } from "#shared/protocol/api.ts";
import { describeApiError, type Api } from "../api.ts";
import { describeMemberState } from "../format.ts";
import { summarize } from "../verdict.ts";
import { Icon } from "./icon.tsx";
import { OtherCoordinator } from "./other-coordinator.tsx";
import { Table } from "./panel.tsx";
import { Sentence } from "./problems.tsx";

const REFRESH_MS = 5_000;
const DRAW_EVERY_MS = 300;
/** Concurrent requests are limited, because a burst would delay the agents' polls. */
const MAX_CONCURRENT = 4;

/** The last status, and why there is no newer one. The status is kept after an error, because it names the standby. */
interface StatusResult {
  status?: Status;
  errorText?: string;
}

export function Overview({ api, names }: { api: Api; names: string[] }) {
  const results = useStatuses(api, names);
  const rows = names
    .map((name) => {
      const { status, errorText } = results.get(name) ?? {};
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
    </section>
  );
}

function useStatuses(api: Api, names: string[]): ReadonlyMap<string, StatusResult> {
  const [shown, setShown] = useState(new Map<string, StatusResult>());
  useLayoutEffect(() => {
    document.title = "Dataservices · Interrex";
    const results = new Map<string, StatusResult>();
    const waiting = new Set<string>();
    let [running, hasChanged] = [0, false];
    const work = async (): Promise<void> => {
      running += 1;
      for (const name of waiting) {
        waiting.delete(name);
        const result = await api.status(name).catch(describeApiError);
        results.set(
          name,
          typeof result === "string" ? { ...results.get(name), errorText: result } : { status: result },
        );
        hasChanged = true;
      }
      running -= 1;
    };
    const refresh = (): void => {
      if (!document.hidden) for (const name of names) waiting.add(name);
      for (let free = MAX_CONCURRENT - running; free > 0; free -= 1) void work();
    };
    const draw = (): void => {
      if (hasChanged) setShown(new Map(results));
      hasChanged = false;
    };
    refresh();
    const timers = [setInterval(refresh, REFRESH_MS), setInterval(draw, DRAW_EVERY_MS)];
    return () => {
      for (const timer of timers) clearInterval(timer);
      waiting.clear();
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
