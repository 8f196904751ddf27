/** The flag `--join`: join lines in place of bare tokens. */
import { certificatesIn, fingerprintOf, handshake } from "#shared/net/certificates.ts";
import { isLoopback } from "#shared/net/proxy.ts";
import { addressOf, type Way } from "#shared/net/way.ts";
import { joinLine, type Join } from "#shared/protocol/join.ts";
import { silence, wayOf } from "./client.ts";
import type { Call, OptionSpec } from "./commands/command.ts";
import { failure } from "./failure.ts";
import { writeJson, type Session } from "./session.ts";

export const JOIN: OptionSpec = {
  flags: "--join",
  summary: "print an agent's token as a join line, for `rex agent setup --join`",
};

export type Joiner = (agent: Pick<Join, "dataservice" | "host" | "token">) => string;

/** Null without `--join`. Call it before a token is made: it can fail, and a token is shown only once. */
export async function joinerOf(call: Call, session: Session): Promise<Joiner | null> {
  if (call.options["join"] !== true) return null;
  const way = wayOf(session.settings());
  const fingerprint = await caFingerprint(way, session);
  const coordinator = addressOf(way.url);
  if (isLoopback(way.url) && !session.json) {
    session.screen.note(`WARNING: only this host reaches ${coordinator}: for others, give --url their address of it\n`);
  }
  return (agent) => joinLine({ coordinator, fingerprint, ...agent });
}

/** A joining host takes the CA from the handshake, so the coordinator must send it. */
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
  // A public CA needs no fingerprint. One that this console does not trust either fails the request, which says why.
  if (distrust === null || (await look(way.ca)).distrust !== null) return null;
  throw failure(
    "invalid-configuration",
    `${addressOf(way.url)} does not send the certificate of its CA, so no host could join`,
    "append that to the file with the server's certificate, or leave --join out and give each agent ca_file",
  );
}

/** Prints the new token of one host's agent, or its join line. `remark` introduces it. */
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

/** Only people get the hint. */
export function hintAtJoin({ screen }: Session, isJoined: boolean): void {
  if (!screen.isTerminal) return;
  screen.note(
    isJoined
      ? "On the host, type `rex agent setup --join - --apply` and paste its line. A line holds a token, and is shown this once.\n"
      : "With --join a token is printed as a line for `rex agent setup --join`: `token create agent --host HOST --join`.\n",
  );
}
