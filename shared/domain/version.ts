/**
 * The version of the poll protocol. The coordinator is upgraded first, and also serves the agents of the previous
 * release. An agent rejects a reply with a field, command or name that its version does not have, so the coordinator
 * leaves those out. `protocol-history.ts` lists what the newest version added.
 */
export const PROTOCOL_VERSION = 8;
export const OLDEST_PROTOCOL_VERSION = 7;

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

/** Returns why the coordinator refuses an agent of this protocol version, or null if it does not. Spec: POLL-8 */
export function describeUnsupported(protocol: number): string | null {
  if (protocol >= OLDEST_PROTOCOL_VERSION && protocol <= PROTOCOL_VERSION) return null;
  const step =
    protocol > PROTOCOL_VERSION
      ? "upgrade the coordinator first"
      : "install the new package `interrex` on every host, and run `rex agent setup --apply` there";
  return `protocol: ${protocol} is not supported: this coordinator speaks ${OLDEST_PROTOCOL_VERSION} to ${PROTOCOL_VERSION}; ${step}`;
}
