/** The page of one dataservice: its state, and the commands that are possible. */
import { useState } from "hono/jsx/dom";
import { getLogUnit } from "#shared/domain/position.ts";
import type { Incident } from "#shared/protocol/incidents.ts";
import type { Api } from "../api.ts";
import { lossLines } from "../losses.ts";
import { isStillOffered, type PageAction } from "../actions.ts";
import { useLiveDataservice, useResource } from "../resource.ts";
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
  route: string[];
  mayCommand: boolean;
  signOut: (reason: string) => void;
}

export function Dataservice({ api, service, route, mayCommand, signOut }: DataserviceProps) {
  const { snapshot, loadOlder } = useLiveDataservice(api, service, signOut);
  const [action, setAction] = useState<PageAction | null>(null);
  const { status, events, hasOlder, samples, errorText } = snapshot;
  // An incident can begin and end without an event.
  const source = { api, service, version: `${events.at(-1)?.id} ${status?.writesInDoubt}` };
  const [chosen = "Status", View] = VIEWS.find(([name]) => name.toLowerCase() === route[0]) ?? [];
  const resource = useResource<{ incident: Incident | null }>(source, View ? null : "last-incident", 2_000);
  const last = resource.value?.incident ?? null;
  if (!status) {
    return (
      <p role="status" class="soft">
        {errorText ?? "Asking the coordinator…"}
      </p>
    );
  }
  // Operators choose a command from what the page shows, so commands are offered only if that is current and comes from
  // the active coordinator.
  const onAction = mayCommand && errorText === null && !status.coordinator.standing ? setAction : null;
  const isOutdated = onAction === null || (action !== null && !isStillOffered(action, status));
  const members = status.datasources.map(({ member }) => member).toSorted();
  const engine = status.datasources.find(({ position }) => position !== null)?.position?.engine ?? "postgres";
  return (
    <>
      <Headline snapshot={snapshot} status={status} />
      <OtherCoordinator status={status} isLost={errorText !== null} />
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
          <View source={source} id={Number(route[1])} />
        </div>
      ) : (
        <div key={chosen} class="view">
          {lossLines(status, last).map(({ tone, text }) => (
            <a key={text} class={`notice ${tone}`} href={`#${service}/incidents`}>
              {text}
            </a>
          ))}
          <Operation status={status} onAction={onAction} />
          <Problems status={status} onAction={onAction} />
          <LastIncident source={source} last={last} />
          <Facts status={status} />
          <Topology status={status} onAction={onAction} />
          <CutForecast status={status} />
          {onAction && !status.watch ? <Commands status={status} onAction={onAction} /> : null}
          <Charts source={source} hour={samples} members={members} unit={getLogUnit(engine)} />
          <Events events={events} members={members} loadOlder={hasOlder ? loadOlder : null} />
        </div>
      )}
      {action ? (
        <Confirmation
          key={action.commandLine}
          action={action}
          isOutdated={isOutdated}
          api={api}
          service={service}
          close={() => setAction(null)}
        />
      ) : null}
    </>
  );
}
