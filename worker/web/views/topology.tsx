/** The diagram of the data flow: connectors lead to the primary, and the other members replicate from it. */
import type { DatasourceStatus, Status } from "#shared/protocol/api.ts";
import { listMemberFigures, describeReason, describeMemberState } from "../format.ts";
import { listMemberActions, type PageAction } from "../actions.ts";
import { OrderButtons } from "./commands.tsx";

interface TopologyProps {
  status: Status;
  /** Null for a visitor who may not send commands. */
  onAction: ((action: PageAction) => void) | null;
}

export function Topology({ status, onAction }: TopologyProps) {
  const { datasources, routers, primary } = status;
  const top = datasources.find(({ member }) => member === primary);
  const others = datasources.filter((each) => each !== top);
  return (
    <section aria-labelledby="members">
      <h2 id="members">Members</h2>
      <div class={`map ${routers.length === 0 ? "" : "with-clients"} ${top ? "" : "headless"}`}>
        {routers.length === 0 ? null : <Connectors status={status} />}
        <div class="leader">
          {top ? (
            <Member datasource={top} status={status} onAction={onAction} />
          ) : (
            <p class={`card nobody ${status.operation ? "busy" : ""}`}>
              {status.operation
                ? "The next primary is being chosen"
                : status.watch
                  ? "No single primary is seen"
                  : "No member is the primary"}
            </p>
          )}
        </div>
        <ul class="followers">
          {others.map((datasource) => (
            <li key={datasource.member} class={top && isReplicating(datasource) ? "" : "cut"}>
              <Member datasource={datasource} status={status} onAction={onAction} />
            </li>
          ))}
        </ul>
      </div>
    </section>
  );
}

const CONNECTOR_STATE_TEXTS = { online: "online", offline: "not reporting", "on-hold": "lets clients wait" };

/** Returns a suffix such as ` in east`, or an empty string if the host has no site. */
function siteSuffix({ sites }: Status, host: string): string {
  const site = sites?.find(({ members, routers }) => members.includes(host) || routers.includes(host));
  return site ? ` in ${site.name}` : "";
}

function Connectors({ status }: { status: Status }) {
  return (
    <div class="card clients">
      <h3>Connectors</h3>
      <ul>
        {status.routers.map(({ name, host, state, active }) => (
          <li key={name}>
            <b>{host + siteSuffix(status, host)}</b>
            <span class={`state ${state}`}>{CONNECTOR_STATE_TEXTS[state]}</span>
            <span class="soft">{counted(active, "session")}</span>
          </li>
        ))}
      </ul>
    </div>
  );
}

function Member({ datasource, status, onAction }: TopologyProps & { datasource: DatasourceStatus }) {
  const { member } = datasource;
  const reason = describeReason(datasource);
  if (datasource.isUnknown) return <UnknownMember member={member} />;
  const { word, tone } = describeMemberState(datasource, status);
  const actions = onAction ? listMemberActions(member, status) : [];
  return (
    <article
      class={`card member ${member === status.primary && word === "ONLINE" ? "primary" : ""}`}
      aria-label={member}
    >
      <header>
        <h3>{member + siteSuffix(status, member)}</h3>
        <span class={`state ${tone}`}>{word}</span>
        <p class="soft">{[describeRole(datasource, status), ...(reason === null ? [] : [reason])].join(": ")}</p>
      </header>
      <dl>
        {listMemberFigures(datasource, status).map(([name, value]) => (
          <div key={name} class={name === "Address" ? "whole-row" : undefined}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
      </dl>
      {onAction ? <OrderButtons orders={actions} onAction={onAction} /> : null}
    </article>
  );
}

function UnknownMember({ member }: { member: string }) {
  return (
    <article class="card member" aria-label={member}>
      <header>
        <h3>{member}</h3>
        <span class="state warn">UNKNOWN</span>
        <p class="soft">Not reporting to this coordinator</p>
      </header>
    </article>
  );
}

function describeRole({ member, role, replicator, writable }: DatasourceStatus, { primary, watch }: Status): string {
  if (member === primary) return "Primary";
  if (watch && writable) return "Accepts writes";
  if (role === "primary") return primary === null ? "Last primary" : "Former primary";
  if (watch && replicator.state === "online" && replicator.upstream === null) return "Replica";
  return replicator.state === "online" && replicator.upstream !== null
    ? `Replica of ${replicator.upstream}`
    : "Replica of nobody";
}

function counted(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? "" : "s"}`;
}

function isReplicating({ replicator }: DatasourceStatus): boolean {
  return replicator.role === "replica" && replicator.state === "online";
}
