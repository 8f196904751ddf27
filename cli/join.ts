/**
 * The flag `--join`, which prints join lines instead of bare tokens. A join line holds what `rex agent setup --join`
 * needs on a new host, including its token.
 *
 * Join lines get left in terminals, chats and tickets, so one that is printed on a terminal expires. Seven days cover a
 * first clone and a weekend. The first agent that uses the line exchanges its token for a new one. Otherwise whoever
 * has the line could still act as that host.
 */
import { parseCertificates, getFingerprint, inspectCertificates } from "#shared/net/certificates.ts";
import { isLoopback } from "#shared/net/proxy.ts";
import { formatBaseUrl, type HttpTarget } from "#shared/net/http-target.ts";
import { parseDuration } from "#shared/domain/values.ts";
import { zTokenExpiry } from "#shared/protocol/rotation.ts";
import { formatJoinLine, type Join } from "#shared/protocol/join.ts";
import { requestJson, noResponseFailure, getConfiguredRoute } from "./client.ts";
import type { CommandCall, OptionSpec } from "./commands/command.ts";
import { optionText } from "./commands/operands.ts";
import { Failure, failure } from "./failure.ts";
import { writeJson, type Session } from "./session.ts";

export const JOIN: OptionSpec = {
  flags: "--join",
  summary: "print an agent's token as a join line, for `rex agent setup --join`",
};

export const EXPIRES: OptionSpec = {
  flags: "--expires <time>",
  summary: "a join line is good for one join within this time: 7d on a terminal, otherwise never",
};

const DEFAULT_EXPIRY_MS = 7 * 86_400_000;

export type JoinLineBuilder = (agent: Pick<Join, "dataservice" | "host" | "token">) => Promise<string>;

/**
 * Returns a function that builds join lines, or null without `--join`. Call this before creating a token, because it
 * can fail and a token is shown only once.
 */
export async function prepareJoinLines(call: CommandCall, session: Session): Promise<JoinLineBuilder | null> {
  const typed = optionText(call, "expires");
  if (call.options["join"] !== true) {
    if (typed === undefined) return null;
    throw failure("usage", "--expires belongs to --join", "add --join, or leave --expires out");
  }
  // A join line that is printed to a pipe or as JSON does not expire by default, because a program may keep it to set
  // the host up again later.
  const isInteractive = session.screen.isTerminal && !session.json;
  const expiresInMs = typed === undefined ? (isInteractive ? DEFAULT_EXPIRY_MS : null) : parseExpiry(typed);
  const route = getConfiguredRoute(session.settings());
  const fingerprint = await caFingerprint(route, session);
  const coordinator = formatBaseUrl(route.url);
  if (isLoopback(route.url) && !session.json) {
    session.screen.note(
      `WARNING: only this host reaches ${coordinator}: for others, give --url the address at which they reach the coordinator\n`,
    );
  }
  return async (agent) => {
    if (expiresInMs !== null) await setTokenExpiry(session, agent, expiresInMs);
    return formatJoinLine({ coordinator, fingerprint, ...agent });
  };
}

function parseExpiry(text: string): number | null {
  if (text.toLowerCase() === "never") return null;
  const { data } = zTokenExpiry.safeParse({ expiresInMs: /\d$/.test(text) ? null : parseDuration(text) });
  if (data) return data.expiresInMs;
  throw failure("usage", `--expires is '${text}'`, "give a time such as 30min, 12h or 7d, or never");
}

/** Spec: TOKEN-8 */
async function setTokenExpiry(
  session: Session,
  { dataservice, host, token }: Parameters<JoinLineBuilder>[0],
  expiresInMs: number,
): Promise<void> {
  const id = token.split("_").at(-2);
  const request = {
    method: "PATCH",
    path: `/v1/dataservices/${dataservice}/tokens/${id}`,
    body: { expiresInMs },
  } as const;
  try {
    await requestJson(session.settings(), session.signal, request);
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    const detail = `token ${id} of ${host} was made, and got no expiry: ${error.message}`;
    throw new Failure({
      ...error.parts,
      detail,
      remedy: `run \`rex token revoke ${id}\`, then \`rex token create agent --host ${host} --join\``,
    });
  }
}

/**
 * Returns the fingerprint of the coordinator's private CA, or null if none is needed. A joining host takes the CA
 * certificate from the TLS handshake, so the coordinator must send it.
 */
async function caFingerprint(route: HttpTarget, session: Session): Promise<string | null> {
  if (route.url.protocol !== "https:" || route.ca === undefined) return null;
  const settings = session.settings();
  const timeout = AbortSignal.timeout(settings.requestTimeoutMs);
  const connect = (ca: string | undefined) =>
    inspectCertificates({ ...route, ca }, AbortSignal.any([session.signal, timeout])).catch((error: unknown) => {
      const abortState = { isInterrupted: session.signal.aborted, isTimedOut: timeout.aborted };
      throw noResponseFailure(error, { settings, request: { method: "GET", path: "" }, url: route.url, ...abortState });
    });
  const trusted = new Set(parseCertificates(route.ca).map(getFingerprint));
  const { chain, trustError } = await connect(undefined);
  const sent = chain.map(getFingerprint).findLast((fingerprint) => trusted.has(fingerprint));
  if (sent !== undefined) return sent;
  // A public CA needs no fingerprint. If this console does not trust the certificate either, the API request that
  // follows fails and says why.
  if (trustError === null || (await connect(route.ca)).trustError !== null) return null;
  throw failure(
    "invalid-configuration",
    `${formatBaseUrl(route.url)} does not send the certificate of its CA, so no host could join`,
    "append that to the file with the server's certificate, or leave --join out and give each agent ca_file",
  );
}

/** Prints the new token of a host's agent, or its join line. `remark` is printed before it. */
export function showAgentToken(
  session: Session,
  created: { token: string },
  { join, remark }: { join: string | undefined; remark: string },
): void {
  if (session.json) return writeJson(session, { ...created, join });
  session.screen.note(remark);
  session.screen.write(`${join ?? created.token}\n`);
  printJoinHint(session, join !== undefined);
}

/** Prints a hint about join lines, but only on a terminal. */
export function printJoinHint({ screen }: Session, isJoined: boolean): void {
  if (!screen.isTerminal) return;
  screen.note(
    isJoined
      ? "On the host, run `rex agent setup --join - --apply` and paste its line. A line holds a token, and is shown this once.\n"
      : "With --join a token is printed as a line for `rex agent setup --join`: `token create agent --host HOST --join`.\n",
  );
}
