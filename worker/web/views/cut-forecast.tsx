/** The sessions that a switch would cut. They are not a problem of the dataservice, so they have their own section. */
import { describeCutForecast } from "#shared/domain/cut-forecast.ts";
import { describeDirectSessions } from "#shared/domain/direct-sessions.ts";
import type { Status } from "#shared/protocol/api.ts";
import { Remedy } from "./problems.tsx";

export function CutForecast({ status }: { status: Status }) {
  const sentences = [...describeDirectSessions(status), ...describeCutForecast(status.routers)];
  if (sentences.length === 0) return null;
  return (
    <section aria-labelledby="cut-forecast">
      <h2 id="cut-forecast">Sessions that a switch would cut</h2>
      <ul class="card problems forecast">
        {sentences.map(({ detail, remedy }) => (
          <li>
            <div>
              <p>{detail}</p>
              <Remedy text={remedy} />
            </div>
          </li>
        ))}
      </ul>
    </section>
  );
}
