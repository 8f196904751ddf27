/** PostgreSQL's protocol, version 3: the client speaks first. */
import { readFirstResponse, type WireProtocol } from "./wire-protocol.ts";
import { readFirstPacket, resendableBytes } from "../first-packet.ts";
import { readOnlyStartup } from "../read-only-startup.ts";
import { refuse } from "../refusal.ts";

export const POSTGRES_PROTOCOL: WireProtocol = {
  resendable: (early) => resendableBytes(readFirstPacket(early), early.length),
  isCancel: (early) => readFirstPacket(early).kind === "cancel",
  readFirstResponse,
  refuse,
  readOnly: () => ({ toServer: readOnlyStartup() }),
};
