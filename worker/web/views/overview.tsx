/** All dataservices with their health, for the administrator. */
import { useEffect, useState } from "hono/jsx/dom";
import type { Status } from "#shared/protocol/api.ts";
import { messageOf, type Api } from "../api.ts";
import { verdictOf, type Verdict } from "../verdict.ts";
import { Icon } from "./icon.tsx";
import { OtherCoordinator } from "./other-coordinator.tsx";

const REFRESH_MS = 5_000;
const URGENCY = { bad: 0, busy: 1, good: 2 };

interface OverviewProps {
  api: Api;
  names: string[];
}

/** A status, or why there is none. */
type Answers = Record<string, Status | string | undefined>;

export function Overview({ api, names }: OverviewProps) {
  const [answers, setAnswers] = useState<Answers>({});
  /** The last status of each: it names the standby when the coordinator no longer answers. */
  const [known, setKnown] = useState<Record<string, Status>>({});
  useEffect(() => {
    document.title = "Dataservices · Interrex";
    const asked = new Set<string>();
    const ask = async (name: string): Promise<void> => {
      asked.add(name);
      const answer = await api.status(name).catch(messageOf);
      asked.delete(name);
      if (typeof answer === "object") setKnown((before) => ({ ...before, [name]: answer }));
      setAnswers((before) => ({ ...before, [name]: answer }));
    };
    const refresh = (): void => {
      if (!document.hidden) for (const name of names) if (!asked.has(name)) void ask(name);
    };
    refresh();
    const timer = setInterval(refresh, REFRESH_MS);
    return () => clearInterval(timer);
  }, [api, names]);
  const rows = names.map((name) => rowOf(name, answers[name])).toSorted((a, b) => URGENCY[a.tone] - URGENCY[b.tone]);
  return (
    <section aria-labelledby="dataservices">
      <h2 id="dataservices">Dataservices</h2>
      <ul class="overview">
        {rows.map(({ name, tone, headline, summary }) => (
          <li key={name} class={`verdict ${tone}`}>
            <Icon tone={tone} />
            <p>
              <a href={`#${name}`}>{name}</a> {headline}
            </p>
            <p class="soft">{summary}</p>
            {known[name] && <OtherCoordinator status={known[name]} isLost={typeof answers[name] === "string"} />}
          </li>
        ))}
      </ul>
    </section>
  );
}

/** One that clients can write to is not green while it has problems. */
function rowOf(name: string, status: Answers[string]): Verdict & { name: string; summary: string } {
  if (typeof status !== "object") return { name, tone: "busy", headline: status ?? "Loading…", summary: "" };
  const { datasources, policy, durability, problems = [] } = status;
  const { tone, headline } = verdictOf(status);
  const online = datasources.filter(({ state, isUnknown }) => state === "online" && !isUnknown).length;
  const summary = `${online} of ${datasources.length} members online, ${status.watch ? "only watched" : `${policy}, ${durability.mode}`}. ${problems[0]?.detail ?? ""}`;
  return { name, tone: tone === "good" && problems.length > 0 ? "busy" : tone, headline, summary };
}
