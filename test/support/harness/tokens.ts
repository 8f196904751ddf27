/** Creates tokens for people, as an administrator does. */
import type { z } from "zod";
import { zTokenCreated, type zTokenSpec } from "#shared/protocol/api.ts";

const REQUEST_TIMEOUT_MS = 20_000;

export type TokenSpec = z.infer<typeof zTokenSpec>;
export type CreatedToken = z.infer<typeof zTokenCreated>;

/** Creates a token, whose text is returned only this once. If the coordinator refuses, throws with its response. */
export async function createToken(
  { url, adminToken, dataservice }: { url: string; adminToken: string; dataservice: string },
  spec: TokenSpec,
): Promise<CreatedToken> {
  const response = await fetch(`${url}/v1/dataservices/${dataservice}/tokens`, {
    method: "POST",
    headers: { authorization: `Bearer ${adminToken}`, "content-type": "application/json" },
    body: JSON.stringify(spec),
    signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
  });
  const text = await response.text();
  if (!response.ok) throw new Error(`no ${spec.kind} token was made: ${text}`);
  return zTokenCreated.parse(JSON.parse(text));
}
