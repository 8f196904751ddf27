/**
 * How a joining host comes to trust the coordinator's CA: by the fingerprint in its join line.
 *
 * The CA's certificate is taken from the TLS handshake. That needs no HTTP endpoint, works behind any proxy that
 * includes the root certificate in its chain, and sends nothing to a server that is not yet trusted.
 */
import { getFingerprint, inspectCertificates } from "#shared/net/certificates.ts";
import { createHttpTarget, type HttpTargetOptions } from "#shared/net/http-target.ts";
import { classifyFailure, describeFailure, UNREACHABLE } from "./failures.ts";

const TIMEOUT_MS = 10_000;

/**
 * Returns the CA's certificate as PEM. It is taken from the TLS handshake, and no request is sent. Rejects with the
 * reason and the remedy, unless the CA has this fingerprint and has signed a valid certificate for this address.
 */
export async function fetchCa(
  coordinator: string,
  fingerprint: string,
  { proxy }: Pick<HttpTargetOptions, "proxy"> = {},
): Promise<string> {
  const tryHandshake = (ca?: string) =>
    inspectCertificates(createHttpTarget(coordinator, { ca, proxy }), AbortSignal.timeout(TIMEOUT_MS)).catch(
      (error: unknown) => {
        const { means, remedy } = UNREACHABLE[classifyFailure(error)];
        const what = classifyFailure(error) === "timeout" ? `no answer within ${TIMEOUT_MS / 1_000} s` : means;
        throw new Error(`${coordinator}: ${what} (${describeFailure(error)}): ${remedy}`, { cause: error });
      },
    );
  const ca = (await tryHandshake()).chain.find((each) => getFingerprint(each) === fingerprint)?.toString();
  if (ca === undefined) {
    throw new Error(
      `${coordinator} has another CA than the join line names: something else answers there, or the coordinator was set up again. Check the address, and make a new join line`,
    );
  }
  // Anybody can include the CA's certificate in their chain, so a second handshake verifies the server against it.
  const { trustError } = await tryHandshake(ca);
  if (trustError === null) return ca;
  const { means, remedy } = UNREACHABLE[classifyFailure({ code: trustError })];
  throw new Error(`${coordinator}: ${means} (${trustError}): ${remedy}`);
}
