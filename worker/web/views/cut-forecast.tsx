/** What a switch or a failover would do to sessions. That is no problem of the dataservice, so it has its own section. */
import { describeCutForecast, describeFailoverForecast } from "#shared/domain/cut-forecast.ts";
import { describeDirectSessions } from "#shared/domain/direct-sessions.ts";
import type { Status } from "#shared/protocol/api.ts";
import { Remedy } from "./problems.tsx";

export function CutForecast({ status }: { status: Status }) {
  const sentences = [
    ...describeDirectSessions(status),
    ...describeCutForecast(status.routers),
    ...describeFailoverForecast(status),
  ];
  if (sentences.length === 0) return null;
  return (
    <section aria-labelledby="cut-forecast">
      <h2 id="cut-forecast">Sessions in a switch or a failover</h2>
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
