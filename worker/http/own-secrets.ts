/**
 * The current values of the coordinator's own secrets. A self-hosted coordinator asks the process that owns its
 * directory to change them. It needs no restart, because workerd shares this module's state between all requests.
 */
import type { OwnSecrets, OwnSecretsChange } from "#shared/protocol/rotation.ts";
import type { Env } from "./env.ts";
import { HttpProblem } from "./problems.ts";

const overrides: Pick<OwnSecretsChange, "adminTokens" | "authority"> = {};

export function getAdminTokens(env: Env): string[] {
  return overrides.adminTokens ?? [env.ADMIN_TOKEN, ...(env.OTHER_ADMIN_TOKEN ? [env.OTHER_ADMIN_TOKEN] : [])];
}

export function getOwnAuthority(env: Env): string | null {
  return overrides.authority ?? (env.AUTHORITY || null);
}

/** Throws an `HttpProblem` if the change is not possible. Spec: TOKEN-9 */
export async function changeOwnSecrets({ KEEPER, KEEPER_KEY }: Env, change: OwnSecretsChange): Promise<OwnSecrets> {
  if (!KEEPER)
    throw new HttpProblem(
      "not-supported",
      "the platform keeps this coordinator's secrets: `wrangler secret put ADMIN_TOKEN`",
    );
  const request = { method: "PATCH", headers: { authorization: KEEPER_KEY ?? "" }, body: JSON.stringify(change) };
  const response = await KEEPER.fetch("http://keeper/", request).catch(() => null);
  if (!response)
    throw new HttpProblem("coordinator-unavailable", "`rex coordinator` has ended without its workerd: restart both");
  if (!response.ok) throw new HttpProblem("wrong-state", await response.text());
  if (change.adminTokens) overrides.adminTokens = change.adminTokens;
  if (change.authority) overrides.authority = change.authority;
  return response.json();
}
