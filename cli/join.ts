/** The flag `--join`, which prints join lines instead of bare tokens. */
import { certificatesIn, fingerprintOf, handshake } from "#shared/net/certificates.ts";
import { isLoopback } from "#shared/net/proxy.ts";
import { addressOf, type Way } from "#shared/net/way.ts";
import { parseDuration } from "#shared/domain/values.ts";
import { zTokenExpiry } from "#shared/protocol/rotation.ts";
import { joinLine, type Join } from "#shared/protocol/join.ts";
import { askJson, silence, wayOf } from "./client.ts";
import type { Call, OptionSpec } from "./commands/command.ts";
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

export type Joiner = (agent: Pick<Join, "dataservice" | "host" | "token">) => Promise<string>;

/**
 * Returns a function that builds join lines, or null without `--join`. Call this before creating a token, because it
 * can fail and a token is shown only once.
 */
export async function joinerOf(call: Call, session: Session): Promise<Joiner | null> {
  const typed = optionText(call, "expires");
  if (call.options["join"] !== true) {
    if (typed === undefined) return null;
    throw failure("usage", "--expires belongs to --join", "add --join, or leave --expires out");
  }
  // Join lines for programs do not expire by default, because a program may keep one to rebuild a host later.
  const isPerson = session.screen.isTerminal && !session.json;
  const expiresInMs = typed === undefined ? (isPerson ? DEFAULT_EXPIRY_MS : null) : parseExpiry(typed);
  const way = wayOf(session.settings());
  const fingerprint = await caFingerprint(way, session);
  const coordinator = addressOf(way.url);
  if (isLoopback(way.url) && !session.json) {
    session.screen.note(
      `WARNING: only this host reaches ${coordinator}: for others, give --url the address at which they reach the coordinator\n`,
    );
  }
  return async (agent) => {
    if (expiresInMs !== null) await limit(session, agent, { expiresInMs, isTyped: typed !== undefined });
    return joinLine({ coordinator, fingerprint, ...agent });
  };
}

function parseExpiry(text: string): number | null {
  if (text.toLowerCase() === "never") return null;
  const { data } = zTokenExpiry.safeParse({ expiresInMs: /\d$/.test(text) ? null : parseDuration(text) });
  if (data) return data.expiresInMs;
  throw failure("usage", `--expires is '${text}'`, "give a time such as 30min, 12h or 7d, or never");
}

/**
 * Sets the token's expiry. An older coordinator does not support that, which is an error only if --expires was given.
 * Spec: TOKEN-8
 */
async function limit(
  session: Session,
  { dataservice, host, token }: Parameters<Joiner>[0],
  { expiresInMs, isTyped }: { expiresInMs: number; isTyped: boolean },
): Promise<void> {
  const id = token.split("_").at(-2);
  const request = {
    method: "PATCH",
    path: `/v1/dataservices/${dataservice}/tokens/${id}`,
    body: { expiresInMs },
  } as const;
  try {
    await askJson(session.settings(), session.signal, request);
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    const isOld = ["method-not-allowed", "not-found"].includes(error.parts.code);
    if (isOld && !isTyped) return;
    const detail = `token ${id} of ${host} was made, and got no expiry: ${isOld ? "the coordinator is of an earlier version" : error.message}`;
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
async function caFingerprint(way: Way, session: Session): Promise<string | null> {
  if (way.url.protocol !== "https:" || way.ca === undefined) return null;
  const settings = session.settings();
  const late = AbortSignal.timeout(settings.requestTimeoutMs);
  const look = (ca: string | undefined) =>
    handshake({ ...way, ca }, AbortSignal.any([session.signal, late])).catch((error: unknown) => {
      const how = { isInterrupted: session.signal.aborted, isLate: late.aborted };
      throw silence(error, { settings, request: { method: "GET", path: "" }, url: way.url, ...how });
    });
  const trusted = new Set(certificatesIn(way.ca).map(fingerprintOf));
  const { chain, distrust } = await look(undefined);
  const sent = chain.map(fingerprintOf).findLast((fingerprint) => trusted.has(fingerprint));
  if (sent !== undefined) return sent;
  // A public CA needs no fingerprint. If this console does not trust the certificate either, the API request that
  // follows fails and says why.
  if (distrust === null || (await look(way.ca)).distrust !== null) return null;
  throw failure(
    "invalid-configuration",
    `${addressOf(way.url)} does not send the certificate of its CA, so no host could join`,
    "append that to the file with the server's certificate, or leave --join out and give each agent ca_file",
  );
}

/** Prints the new token of a host's agent, or its join line. `remark` is printed before it. */
export function showAgentToken(
  session: Session,
  made: { token: string },
  { join, remark }: { join: string | undefined; remark: string },
): void {
  if (session.json) return writeJson(session, { ...made, join });
  session.screen.note(remark);
  session.screen.write(`${join ?? made.token}\n`);
  hintAtJoin(session, join !== undefined);
}

/** Prints a hint about join lines, but only on a terminal. */
export function hintAtJoin({ screen }: Session, isJoined: boolean): void {
  if (!screen.isTerminal) return;
  screen.note(
    isJoined
      ? "On the host, run `rex agent setup --join - --apply` and paste its line. A line holds a token, and is shown this once.\n"
      : "With --join a token is printed as a line for `rex agent setup --join`: `token create agent --host HOST --join`.\n",
  );
}
