/**
 * The version of the poll protocol. The coordinator is upgraded first, and supports every version since the first
 * release. An agent rejects a reply with a field, command or name that its version does not have, so the coordinator
 * leaves those out. `protocol-history.ts` lists what each version added.
 */
export const PROTOCOL_VERSION = 8;
export const OLDEST_PROTOCOL_VERSION = 1;

/** The release's version. A test checks that it matches package.json. */
export const RELEASE = "0.8.0";

/** The `User-Agent` header of each program that sends requests. */
export const USER_AGENT = {
  agent: `interrex-agent/${RELEASE}`,
  console: `interrex-console/${RELEASE}`,
  webhooks: `interrex-webhooks/${RELEASE}`,
};

/** What to do about a coordinator that is older than its agents. */
export const UPGRADE_COORDINATOR =
  "upgrade the coordinator first, by installing the new packages `interrex` and `interrex-coordinator` and running `rex coordinator setup --apply` on its host, or by `npm run deploy` for Cloudflare";
