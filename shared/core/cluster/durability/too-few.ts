/** Refuses what would leave synchronous commits without enough replicas. */
import type { MemberName } from "../../../domain/names.ts";
import type { StepContext } from "../context.ts";
import { livingPrimary } from "../datasources.ts";
import { type Answer, refused } from "../responses.ts";
import { membersFit } from "./sync-sets.ts";

/** Why synchronous commits would wait without `name`; null when enough replicas are left that can acknowledge them. */
export function refuseFewer(ctx: StepContext, name: MemberName): Answer | null {
  const { dataservice, durability, members, syncPolicy } = ctx.durable;
  if (durability !== "sync") return null;
  const primary = livingPrimary(ctx);
  const left =
    primary === null
      ? Object.values(members).filter((other) => other.name !== name && !other.neverPrimary).length - 1
      : membersFit(ctx, primary, []).filter((other) => other !== name).length;
  if (left >= syncPolicy.k) return null;
  return refused(
    "wrong-state",
    `each commit in '${dataservice}' waits for ${syncPolicy.k} replica${syncPolicy.k === 1 ? "" : "s"}, and without '${name}' there would be ${left}: add or recover another member first, or \`set durability\``,
  );
}
