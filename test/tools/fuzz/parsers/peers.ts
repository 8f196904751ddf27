/** The parsers of what other agents send. Node reads HTTP and TLS; `../peer.gate.test.ts` sends junk to the socket. */
import {
  handlePeerRequest,
  type PeerHandlers,
  parseReaderResponse,
  parseRouteResponse,
} from "../../../../agent/member/peer/requests.ts";
import { readClaim, sign } from "../../../../agent/member/peer/signature.ts";
import { type Target, textOf, wordsOf } from "./inputs.ts";

const target = { member: "db1", host: "127.0.0.1", port: 5432 };
const SAMPLES = [
  sign("key", { method: "POST", path: "/", from: "db1", to: "db2", atWallMs: 1, body: "" }),
  ...[
    target,
    { service: "read-write", epoch: 1, target, validMs: 1_000, hold: false },
    { primary: "db1", epoch: 1, maxLatencyMs: null },
    { holder: "db1", epoch: 1, ms: 1_000 },
    { epoch: 1, until: { timeline: 1, lsn: "0/10" }, from: "0/0", bytes: 16 },
  ].map((body) => JSON.stringify(body)),
];
const WORDS = wordsOf("agent/member/peer/requests.ts");
const handlers: PeerHandlers = {
  onNudge: () => {},
  onPromise: async () => null,
  route: () => null,
  readable: () => null,
  giveTail: async () => null,
};

export const PEER_TARGETS: Record<string, Target> = {
  peers: {
    draw: (random) => textOf(random, SAMPLES, WORDS),
    read: async (body) => {
      for (const read of [readClaim, parseReaderResponse, parseRouteResponse]) read(body);
      for (const path of ["/promise", "/reader", "/tail"])
        await handlePeerRequest({ method: "POST", path, from: "db1", body }, handlers);
    },
  },
};
