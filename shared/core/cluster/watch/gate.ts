/**
 * Decides which requests a watched dataservice accepts. Anything that is not listed here is refused, because it could
 * interfere with the other manager. Spec: TRIAL-1
 */
import type { HostChange } from "../../../domain/host-change.ts";
import type { StepContext } from "../state/context.ts";
import { type ClusterResponse, refused } from "../state/responses.ts";
import type { ClusterEvent, ClusterState, OperatorRequest, RequestRefusal } from "../state/state.ts";
import { designatePrimary, setWatch } from "./losses.ts";
import { isWatched, writableMembers } from "../members/watched.ts";

/** These commands are allowed, because they change only what the coordinator stores. */
const COMMANDS: ReadonlySet<OperatorRequest["kind"]> = new Set([
  "adopt",
  "set-policy",
  "set-durability",
  "coordinator-restored",
  "coordinator-takeover",
]);
const HOST_CHANGES: ReadonlySet<HostChange["kind"]> = new Set([
  "add-member",
  "set-member",
  "remove-member",
  "replace-member",
  "add-router",
  "remove-router",
  "order-connector",
  "set-site",
  "bar-host",
]);
const EVENTS: ReadonlySet<ClusterEvent["kind"]> = new Set([
  "poll",
  "tick",
  "placed",
  "paired",
  "settings",
  "agent-restart",
]);

export function onlyWatchedRefusal({ durable: { dataservice } }: Pick<ClusterState, "durable">): RequestRefusal {
  return {
    code: "only-watched",
    detail: `Interrex only watches '${dataservice}', and changes nothing in its servers: use your present manager, or run \`adopt\` first`,
  };
}

/** Returns a refusal, or null if the event may be handled. Spec: TRIAL-1 */
export function refuseWhileWatched(ctx: StepContext, event: ClusterEvent): ClusterResponse | null {
  if (!isWatched(ctx)) return null;
  if (!isHarmless(ctx, event)) return { kind: "refused", refusal: onlyWatchedRefusal(ctx) };
  const change = event.kind === "hosts" ? event.change : null;
  return change?.kind === "remove-member" || change?.kind === "replace-member"
    ? vacatePrimaryRole(ctx, change.name)
    : null;
}

function isHarmless({ durable: { phase } }: ClusterState, event: ClusterEvent): boolean {
  if (event.kind === "hosts") return HOST_CHANGES.has(event.change.kind);
  if (event.kind === "job") return event.request.kind === "check";
  if (event.kind !== "command") return EVENTS.has(event.kind);
  // Two more commands are allowed with force. `datasource-recover` lets an agent back in that has lost its state, and
  // `failover` ends an adoption whose primary has died.
  const forcible = phase.kind === "founding" ? "datasource-recover" : "failover";
  return COMMANDS.has(event.command.kind) || (event.force && event.command.kind === forcible);
}

/**
 * Moves the primary's role to another member, so that this one can be removed or replaced. Refuses if its server
 * accepts writes, or if it is the only member.
 */
function vacatePrimaryRole(ctx: StepContext, name: string): ClusterResponse | null {
  const { phase, members, dataservice } = ctx.durable;
  if (phase.kind !== "founding" || phase.primary !== name) return null;
  const other = Object.keys(members).find((each) => each !== name);
  if (other === undefined) return refused("primary-is-live", `'${name}' is the only member of '${dataservice}'`);
  if (writableMembers(ctx).includes(name))
    return refused(
      "primary-is-live",
      `'${name}@${dataservice}' is the primary: switch to another member with your present manager first`,
    );
  setWatch(ctx, { primary: null, loss: null });
  designatePrimary(ctx, other);
  return null;
}
