/** Recognises that Cloudflare has stopped the coordinator, because its account has reached a limit. */

const FREE_PLAN = "the Cloudflare account has used up the free plan's allowance until 00:00 UTC";
const SPENDING_LIMIT = "the Cloudflare account has probably reached a spending limit";

export const ACCOUNT_LIMIT_REMEDY =
  "in Cloudflare's dashboard, choose the Workers Paid plan, and raise or remove any spending limit";

/**
 * Describes the account limit that a Cloudflare error page or a Durable Object's error mentions. Returns null if it
 * mentions none.
 */
export function detectAccountLimit(text: string): string | null {
  // The number follows "error" in plain text, "error_code" in JSON, and tags in HTML.
  const number = /\berror(?:[ _]code)?(?:[\s":]|<[^<>]*>)+(1027|1103)\b/i.exec(text)?.[1];
  if (number) return `${number === "1027" ? FREE_PLAN : SPENDING_LIMIT} (error ${number})`;
  if (text.includes("Durable Objects free tier")) return FREE_PLAN;
  return text.includes("spending cap for Durable Objects") ? SPENDING_LIMIT : null;
}
