/**
 * A join line is a single string with everything that a host needs to join a dataservice. It contains a token, so it is
 * a secret.
 *
 * It has a checksum, because terminals wrap and cut long lines.
 */
import * as z from "zod";
import { isValidName } from "../domain/names.ts";

export interface Join {
  /** The address, with any path prefix. */
  coordinator: string;
  /** SHA-256 of the CA's certificate, in hexadecimal. Null for a public CA, and for plain http. */
  fingerprint: string | null;
  dataservice: string;
  host: string;
  token: string;
}

const PREFIX = "rex_join_";
const VERSION = "1";
const NONE = "-";

/** Encodes the fields and their checksum, separated by spaces, in base64url. All fields are ASCII without spaces. */
export function formatJoinLine({ coordinator, fingerprint, dataservice, host, token }: Join): string {
  const fields = [VERSION, coordinator, fingerprint ?? NONE, dataservice, host, token].join(" ");
  const text = `${fields} ${checksum(fields)}`;
  return PREFIX + z.util.uint8ArrayToBase64url(Uint8Array.from(text, (letter) => letter.charCodeAt(0)));
}

/**
 * Finds and parses the join line in pasted text. A refusal gives the reason and the remedy, and never quotes the text,
 * which may hold a secret.
 */
export function parseJoin(text: string): Join | { refusal: string } {
  const [line, ...others] = new Set(text.match(/rex_join_[\w-]*/g));
  if (line === undefined) {
    const found = text.includes("rex_agent_") ? "this is a token, not a join line" : "there is no join line";
    return {
      refusal: `${found}: \`rex token create agent --host HOST --join\` prints one, which begins with ${PREFIX}`,
    };
  }
  if (others.length > 0)
    return { refusal: `there are ${others.length + 1} join lines: give only the line for this host` };
  const fields = decodeBase64url(line.slice(PREFIX.length)).split(" ");
  const sum = fields.pop();
  if (sum !== checksum(fields.join(" "))) {
    return { refusal: "the join line is cut off or damaged: copy all of it again, as one line" };
  }
  const [version, coordinator = "", fingerprint = "", dataservice = "", host = "", token = ""] = fields;
  if (version !== VERSION) return { refusal: "the join line is of a later version: upgrade Interrex on this host" };
  const isAddress = /^https?:\/\/[!-~]+$/.test(coordinator) && z.url().safeParse(coordinator).success;
  const isFingerprint = fingerprint === NONE || (/^[\da-f]{64}$/.test(fingerprint) && coordinator.startsWith("https:"));
  if (!isAddress || !isFingerprint || !isValidName(dataservice) || !isValidName(host) || !/^[\w.-]+$/.test(token)) {
    return { refusal: "the join line was not made by `rex`: `rex token create agent --host HOST --join` prints one" };
  }
  return { coordinator, fingerprint: fingerprint === NONE ? null : fingerprint, dataservice, host, token };
}

function decodeBase64url(text: string): string {
  try {
    return Array.from(z.util.base64urlToUint8Array(text), (byte) => String.fromCharCode(byte)).join("");
  } catch {
    return "";
  }
}

/** FNV-1a. It detects accidental damage, not forgery. */
function checksum(text: string): string {
  let hash = 0x81_1c_9d_c5;
  for (let at = 0; at < text.length; at += 1) hash = Math.imul(hash ^ text.charCodeAt(at), 0x01_00_01_93);
  return (hash >>> 0).toString(16).padStart(8, "0");
}
