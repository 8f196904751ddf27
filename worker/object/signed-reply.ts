/** What polls and replies need of the Worker's secret: MACs, and the peer channel's key. */
import type { ReplyBody } from "#shared/core/cluster/state.ts";
import type { Poll, Reply } from "#shared/domain/messages.ts";
import { equalInConstantTime, type Macs } from "../auth/mac.ts";

export function signedReply(macs: Macs, dataservice: string, body: ReplyBody): Reply {
  const { leaseEndedEpoch: epoch, voucher, installation, ...reply } = body;
  const mac = macs.voucher(dataservice, voucher);
  const leaseEnded = epoch === null ? null : { epoch, mac: macs.leaseEnded(dataservice, epoch) };
  const signed = installation && { ...installation, mac: macs.installation(dataservice, installation.number) };
  return { ...reply, mac, leaseEnded, peerKey: macs.peerKey(dataservice), ...(signed && { installation: signed }) };
}

/** The number of the installation that a poll names; 0 if it was not signed with this secret. Spec: ONE-2 */
export function signedNumber(macs: Macs, { dataservice, installation }: Poll): number {
  if (!installation) return 0;
  const { number, mac } = installation;
  return equalInConstantTime(mac, macs.installation(dataservice, number)) ? number : 0;
}
