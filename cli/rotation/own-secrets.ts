/**
 * Replaces the administrator's token and the CA of a self-hosted coordinator and of its standby. After each request all
 * parties still trust each other, so the rotation can be interrupted anywhere. A rerun starts over with fresh secrets.
 * The token changes first, then the CA, and then the hosts' secrets. Spec: TOKEN-9
 */
import { randomBytes } from "node:crypto";
import { isPairActive } from "#shared/domain/standby.ts";
import { readIfReadable } from "#shared/io/read-file.ts";
import { parseCertificates, getFingerprint, inspectCertificates, applyCaRotation } from "#shared/net/certificates.ts";
import { createHttpTarget } from "#shared/net/http-target.ts";
import type { OwnSecretsChange } from "#shared/protocol/rotation.ts";
import { newAuthority } from "#shared/x509/authority.ts";
import { nextPairId } from "../copies/exchange.ts";
import { failure } from "../failure.ts";
import type { Session } from "../session.ts";
import { waitForConfirmations } from "./confirmation.ts";
import type { Coordinators, CoordinatorInfo } from "./coordinators.ts";
import type { CoordinatorAddress } from "#shared/domain/messages.ts";

/**
 * Returns the first of `paths` that exists on this host and contains `text`. Callers use it to check that this console
 * can read the file with the coordinator's secret. If it cannot, rotating that secret would lock the console out.
 */
export function findFileContaining(text: string | null, paths: (string | null)[]): string | undefined {
  if (text === null) return undefined;
  return paths.filter((path) => path !== null).find((path) => readIfReadable(path)?.includes(text.trim()));
}

async function changeAll(coordinators: Coordinators, all: CoordinatorInfo[], change: OwnSecretsChange): Promise<void> {
  for (const { url } of all) await coordinators.changeSecrets(url, change);
}

export async function rotateAdminToken(coordinators: Coordinators, all: CoordinatorInfo[]): Promise<void> {
  const [old, next] = [coordinators.token, randomBytes(24).toString("hex")];
  // `isAlone` makes the coordinator forget a former standby, which must not be sent the new token.
  await changeAll(coordinators, all, { adminTokens: [old, next], ...(all.length === 1 && { isAlone: true }) });
  coordinators.useToken(next);
  await changeAll(coordinators, all, { adminTokens: [next, old] });
  await changeAll(coordinators, all, { adminTokens: [next] });
  for (const { url } of all) {
    if (!(await coordinators.refuses(url, old)))
      throw failure("operation-failed", `${url} still accepts the old token`, "run this command again");
  }
}

/**
 * Replaces the coordinator's CA in three steps: everybody trusts both CAs, the new one signs, and the old one is
 * dropped. `all` holds the coordinators that have their own CA. One CA serves all their dataservices, so the hosts of
 * each must confirm.
 */
export async function rotateCa(session: Session, coordinators: Coordinators, all: CoordinatorInfo[]): Promise<void> {
  const services = await coordinators.client.dataservices();
  for (const service of services) await waitForConfirmations(session, coordinators, { service });
  const authority = newAuthority(Date.now());
  const next = parseCertificates(authority).join("");
  const both = [...new Set(all.map(({ ca }) => ca ?? "")), next].join("");
  const replaces = parseCertificates(both).map(getFingerprint);
  const distributeTrust = async (ca: string): Promise<void> => {
    const trust = { ca, replaces };
    const renewed = (address: CoordinatorAddress): CoordinatorAddress => ({
      ...address,
      ca: address.ca && applyCaRotation(address.ca, trust),
    });
    await changeAll(coordinators, all, { trusted: ca });
    for (const service of services) {
      const side = await coordinators.copies.getSide(service);
      if (isPairActive(side?.pair)) {
        const pair = {
          ...side.pair,
          id: nextPairId(side),
          own: renewed(side.pair.own),
          other: renewed(side.pair.other),
        };
        await coordinators.copies.putPair(service, { pair, other: null });
      }
      await coordinators.rotation(service, { trust });
    }
    for (const service of services) await waitForConfirmations(session, coordinators, { service });
  };
  coordinators.trust(next);
  await distributeTrust(both);
  await changeAll(coordinators, all, { authority });
  for (const { url } of all) {
    const signal = AbortSignal.timeout(session.settings().requestTimeoutMs);
    const seen = await inspectCertificates(createHttpTarget(url, { ca: next }), signal).catch((error: Error) => ({
      trustError: error.message,
    }));
    if (seen.trustError !== null)
      throw failure(
        "operation-failed",
        `${url} shows no certificate of the new CA (${seen.trustError})`,
        "run this command again",
      );
  }
  await distributeTrust(next);
}
