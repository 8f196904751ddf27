/** The page of one dataservice: its state, and the commands that are possible. */
import { useLayoutEffect, useRef, useState } from "hono/jsx/dom";
import { unitOf } from "#shared/domain/position.ts";
import type { Incident } from "#shared/protocol/incidents.ts";
import type { Api } from "../api.ts";
import { EMPTY, Live, type Snapshot } from "../live.ts";
import { lossLines } from "../losses.ts";
import { isStillOffered, type Order } from "../orders.ts";
import { useResource } from "../resource.ts";
import { Charts } from "./charts.tsx";
import { Commands } from "./commands.tsx";
import { Confirmation } from "./confirmation.tsx";
import { CutForecast } from "./cut-forecast.tsx";
import { Events } from "./events.tsx";
import { Facts, Headline } from "./headline.tsx";
import { Incidents, LastIncident } from "./incidents.tsx";
import { Backups, Configuration, Operations, Production } from "./listings.tsx";
import { Operation } from "./operation.tsx";
import { OtherCoordinator } from "./other-coordinator.tsx";
import { CriticalLink, Problems } from "./problems.tsx";
import { Topology } from "./topology.tsx";

const VIEWS = Object.entries({ Incidents, Operations, Backups, Configuration, Production });

interface DataserviceProps {
  api: Api;
  service: string;
  /** The segments of the URL fragment after the dataservice's name: a view, and a number. */
  place: string[];
  mayCommand: boolean;
  signOut: (reason: string) => void;
}

export function Dataservice({ api, service, place, mayCommand, signOut }: DataserviceProps) {
  const [snapshot, setSnapshot] = useState<Snapshot>(EMPTY);
  const [order, setOrder] = useState<Order | null>(null);
  const live = useRef<Live | null>(null);
  useLayoutEffect(() => {
    const current = new Live({ api, service }, { changed: setSnapshot, refused: signOut });
    live.current = current;
    const follow = (): void => (document.hidden ? current.stop() : current.start());
    follow();
    document.addEventListener("visibilitychange", follow);
    return () => {
      document.removeEventListener("visibilitychange", follow);
      current.stop();
    };
  }, [api, service]);

  const { status, events, hasOlder, samples, trouble } = snapshot;
  const source = { api, service, eventId: events.at(-1)?.id ?? 0 };
  const [chosen = "Status", View] = VIEWS.find(([name]) => name.toLowerCase() === place[0]) ?? [];
  const answer = useResource<{ incident: Incident | null }>(source, View ? null : "last-incident", 2_000);
  const last = answer.value?.incident ?? null;
  if (!status) {
    return (
      <p role="status" class="soft">
        {trouble ?? "Asking the coordinator…"}
      </p>
    );
  }
  // Operators choose a command from what the page shows, so commands are offered only if that is current and comes from
  // the active coordinator.
  const ask = mayCommand && trouble === null && !status.coordinator.standing ? setOrder : null;
  const isOutdated = ask === null || (order !== null && !isStillOffered(order, status));
  const members = status.datasources.map(({ member }) => member).toSorted();
  const engine = status.datasources.find(({ position }) => position !== null)?.position?.engine ?? "postgres";
  return (
    <>
      <Headline snapshot={snapshot} status={status} />
      <OtherCoordinator status={status} isLost={trouble !== null} />
      <nav aria-label="Views">
        {["Status", ...VIEWS.map(([name]) => name)].map((name) => (
          <a key={name} href={`#${service}/${name.toLowerCase()}`} aria-current={name === chosen ? "page" : "false"}>
            {name}
          </a>
        ))}
      </nav>
      {View ? (
        <div key={chosen} class="view">
          <CriticalLink status={status} />
          <View source={source} id={Number(place[1])} />
        </div>
      ) : (
        <div key={chosen} class="view">
          {lossLines(status, last).map(({ tone, text }) => (
            <a key={text} class={`notice ${tone}`} href={`#${service}/incidents`}>
              {text}
            </a>
          ))}
          <Operation status={status} ask={ask} />
          <Problems status={status} ask={ask} />
          <LastIncident source={source} last={last} />
          <Facts status={status} />
          <Topology status={status} ask={ask} />
          <CutForecast status={status} />
          {ask && !status.watch ? <Commands status={status} ask={ask} /> : null}
          <Charts source={source} hour={samples} members={members} unit={unitOf(engine)} />
          <Events
            events={events}
            members={members}
            loadOlder={hasOlder ? () => void live.current?.loadOlder() : null}
          />
        </div>
      )}
      {order ? (
        <Confirmation
          key={order.words}
          order={order}
          isOutdated={isOutdated}
          api={api}
          service={service}
          close={() => setOrder(null)}
        />
      ) : null}
    </>
  );
}
