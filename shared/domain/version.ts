/**
 * The version of the poll protocol. The coordinator is upgraded first, and speaks every version since the first
 * release. An agent refuses a reply with a field, command or name that its version lacks, so the coordinator leaves
 * those out. `protocol-history.ts` lists what each version added.
 */
export const PROTOCOL_VERSION = 6;
export const OLDEST_PROTOCOL_VERSION = 1;

/** The version of the package: a test compares them. */
export const RELEASE = "0.6.0";

/** What `User-Agent` says of the programs that send requests. */
export const USER_AGENT = {
  agent: `interrex-agent/${RELEASE}`,
  console: `interrex-console/${RELEASE}`,
  webhooks: `interrex-webhooks/${RELEASE}`,
};
