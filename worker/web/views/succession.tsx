/** How the primary was replaced: the last time, or one that the visitor chooses. */
import { useMemo, useState } from "hono/jsx/dom";
import type { EventLine } from "#shared/protocol/api.ts";
import { clock, duration } from "../format.ts";
import { successionsOf, type Succession } from "../successions.ts";

export function Successions({ events }: { events: EventLine[] }) {
  const all = useMemo(() => successionsOf(events), [events]);
  const [chosenId, setChosenId] = useState<number | null>(null);
  const shown = all.find(({ id }) => id === chosenId) ?? all[0];
  if (!shown) return null;
  return (
    <section aria-labelledby="succession">
      <header class="row">
        <h2 id="succession">{shown === all[0] ? `The last ${shown.kind}` : `An earlier ${shown.kind}`}</h2>
        {all.length < 2 ? null : (
          <select
            aria-label="Which one"
            value={String(shown.id)}
            onChange={(event: Event) => setChosenId(Number((event.target as HTMLSelectElement).value))}
          >
            {all.map((each) => (
              <option key={each.id} value={String(each.id)} selected={each === shown}>
                {clock(each.beganWallMs)} {each.kind}
              </option>
            ))}
          </select>
        )}
      </header>
      <div class="card">
        <p class="summary">{summaryOf(shown)}</p>
        <Steps succession={shown} />
      </div>
    </section>
  );
}

function summaryOf({ kind, from, to, state, withoutPrimaryMs, isAtMost, beganWallMs }: Succession) {
  const at = clock(beganWallMs);
  if (state === "running") return `Since ${at}, a successor for ${from} is being made the primary.`;
  if (to === null || withoutPrimaryMs === null) {
    return kind === "switch" ? `At ${at} a switch failed.` : `At ${at} ${from} failed, and no member took over.`;
  }
  return (
    <>
      At {at}, <b>{to}</b> replaced <b>{from}</b>. <span class="bar impossible" aria-hidden="true" /> Nobody could write
      for {isAtMost ? "up to " : ""}
      <b>{duration(withoutPrimaryMs)}</b>.
    </>
  );
}

/** Each step lasts until the next one. Its bar is red while nobody can write. */
function Steps({ succession: { steps, state } }: { succession: Succession }) {
  const totalMs = Math.max(1, steps.at(-1)?.atMs ?? 0);
  return (
    <ol class="steps">
      {steps.map(({ atMs, text, writes }, index) => {
        const endMs = steps[index + 1]?.atMs ?? atMs;
        const style = { left: `${(atMs / totalMs) * 100}%`, width: `${((endMs - atMs) / totalMs) * 100}%` };
        const isLast = index === steps.length - 1;
        return (
          <li key={index} class={isLast ? state : ""}>
            <span class="at">{stepTime(atMs)}</span>
            <span class="text">{text}</span>
            <span class="track" aria-hidden="true">
              <span class={`bar ${writes}`} style={style} />
            </span>
          </li>
        );
      })}
    </ol>
  );
}

/** In milliseconds, with a thin space between the thousands. */
function stepTime(ms: number): string {
  return `${String(Math.round(ms)).replace(/\B(?=(?:\d{3})+$)/g, "\u202f")} ms`;
}
