/** All dataservices, the worst first. */
import { useEffect, useState } from "hono/jsx/dom";
import { ENGINES } from "#shared/domain/engines.ts";
import type { Status } from "#shared/protocol/api.ts";
import { messageOf, type Api } from "../api.ts";
import { duration } from "../format.ts";
import { verdictOf, type Verdict } from "../verdict.ts";
import { Icon } from "./icon.tsx";
import { OtherCoordinator } from "./other-coordinator.tsx";
import { Table } from "./panel.tsx";
import { Sentence } from "./problems.tsx";

const REFRESH_MS = 5_000;
const DRAW_EVERY_MS = 300;
/** A burst of requests would delay the agents' polls. */
const AT_ONCE = 4;
const URGENCY = { bad: 0, busy: 1, critical: 2, warning: 3, info: 4, good: 5 };

/** The last status, which names the standby when the coordinator no longer answers; and why there is no newer one. */
interface Answer {
  status?: Status;
  trouble?: string;
}

export function Overview({ api, names }: { api: Api; names: string[] }) {
  const answers = useAnswers(api, names);
  const rows = names.map((name) => ({ name, ...answers.get(name), ...rowOf(answers.get(name) ?? {}) }));
  return (
    <section aria-labelledby="dataservices">
      <h2 id="dataservices">Dataservices</h2>
      <div class="card panel overview">
        <Table heads={["Name", "Engine", "Primary", "Online", "Lag", "Backup's age", "Worst problem"]}>
          {rows
            .toSorted((a, b) => a.urgency - b.urgency)
            .map(({ name, tone, headline, status, trouble }) => (
              <tr key={name}>
                <td>
                  <Icon tone={tone} /> <a href={`#${name}`}>{name}</a>
                </td>
                {(status && !trouble ? figuresOf(status) : ["", "", "", "", ""]).map((text, index) => (
                  <td key={index}>{text}</td>
                ))}
                <td>
                  <Sentence text={headline} />
                  {status && <OtherCoordinator status={status} isLost={trouble !== undefined} />}
                </td>
              </tr>
            ))}
        </Table>
      </div>
    </section>
  );
}

function useAnswers(api: Api, names: string[]): ReadonlyMap<string, Answer> {
  const [shown, setShown] = useState(new Map<string, Answer>());
  useEffect(() => {
    document.title = "Dataservices · Interrex";
    const answers = new Map<string, Answer>();
    const waiting = new Set<string>();
    let [running, hasNews] = [0, false];
    const work = async (): Promise<void> => {
      running += 1;
      for (const name of waiting) {
        waiting.delete(name);
        const answer = await api.status(name).catch(messageOf);
        answers.set(name, typeof answer === "string" ? { ...answers.get(name), trouble: answer } : { status: answer });
        hasNews = true;
      }
      running -= 1;
    };
    const refresh = (): void => {
      if (!document.hidden) for (const name of names) waiting.add(name);
      for (let free = AT_ONCE - running; free > 0; free -= 1) void work();
    };
    const draw = (): void => {
      if (hasNews) setShown(new Map(answers));
      hasNews = false;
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

/** One that clients can write to is not green while it has problems. */
function rowOf({ status, trouble }: Answer): Verdict & { urgency: number } {
  if (!status || trouble)
    return { tone: "busy", headline: trouble ?? "Loading…", urgency: trouble ? URGENCY.bad : URGENCY.good };
  const { tone, headline } = verdictOf(status);
  const problems = status.problems?.map(({ severity = "warning", detail }) => ({ detail, urgency: URGENCY[severity] }));
  const [worst] = problems?.toSorted((a, b) => a.urgency - b.urgency) ?? [];
  if (tone === "good")
    return { tone: worst ? "busy" : tone, headline: worst?.detail ?? "", urgency: worst?.urgency ?? URGENCY.good };
  const isOutage = tone === "bad" || (status.founded && !status.watch);
  return { tone, headline: `${headline}. ${worst?.detail ?? ""}`, urgency: isOutage ? URGENCY[tone] : URGENCY.warning };
}

function figuresOf({ datasources, primary, backups }: Status): string[] {
  const engine = datasources.find(({ position }) => position !== null)?.position?.engine;
  const online = datasources.filter(({ state, isUnknown }) => state === "online" && !isUnknown);
  const lags = online.flatMap(({ role, latencyMs }) => (role === "replica" ? (latencyMs ?? []) : []));
  return [
    engine ? ENGINES[engine].title : "",
    primary ?? "none",
    `${online.length} of ${datasources.length}`,
    lags.length > 0 ? duration(Math.max(...lags)) : "",
    typeof backups?.ageMs === "number" ? duration(backups.ageMs) : "none",
  ];
}
