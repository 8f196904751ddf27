/** How a joining host comes to trust the coordinator's CA: by the fingerprint in its join line. */
import { fingerprintOf, handshake } from "#shared/net/certificates.ts";
import { wayTo, type WayOptions } from "#shared/net/way.ts";
import { causeOf, detailOf, UNREACHABLE } from "./failures.ts";

const TIMEOUT_MS = 10_000;

/**
 * Returns the CA's certificate as PEM. It is taken from the TLS handshake, and no request is sent. Rejects with the
 * reason and the remedy, unless the CA has this fingerprint and has signed a valid certificate for this address.
 */
export async function fetchCa(
  coordinator: string,
  fingerprint: string,
  { proxy }: Pick<WayOptions, "proxy"> = {},
): Promise<string> {
  const look = (ca?: string) =>
    handshake(wayTo(coordinator, { ca, proxy }), AbortSignal.timeout(TIMEOUT_MS)).catch((error: unknown) => {
      const { means, remedy } = UNREACHABLE[causeOf(error)];
      const what = causeOf(error) === "timeout" ? `no answer within ${TIMEOUT_MS / 1_000} s` : means;
      throw new Error(`${coordinator}: ${what} (${detailOf(error)}): ${remedy}`, { cause: error });
    });
  const ca = (await look()).chain.find((each) => fingerprintOf(each) === fingerprint)?.toString();
  if (ca === undefined) {
    throw new Error(
      `${coordinator} has another CA than the join line names: something else answers there, or the coordinator was set up again. Check the address, and make a new join line`,
    );
  }
  // Anybody can include the CA's certificate in their chain, so a second handshake verifies the server against it.
  const { distrust } = await look(ca);
  if (distrust === null) return ca;
  const { means, remedy } = UNREACHABLE[causeOf({ code: distrust })];
  throw new Error(`${coordinator}: ${means} (${distrust}): ${remedy}`);
}
