/** A client before any server is dialled for it, while its TLS begins. Spec: TLS-2 */
import { NOTHING } from "../bytes.ts";
import { Channel, type Link } from "./channel.ts";
import type { Moves } from "./moves.ts";
import { beginLogin } from "./strangers.ts";

const NO_SERVER = { member: "", host: "", port: 0 };
/** More than the requests for encryption. */
const MAX_BYTES = 32_768;

export class Reception {
  readonly client: Channel;
  readonly #endLogin: () => void;

  constructor(link: Link, { tls, clientTls }: Moves, onLink: (link: Link) => void) {
    // No byte of a server passes, so no proof is needed.
    const rules = { target: NO_SERVER, tls, clientTls, mayPass: () => true, maxBytes: MAX_BYTES };
    this.client = new Channel({ link, first: NOTHING, onLink, ...rules });
    this.#endLogin = beginLogin(() => this.client.link.stream.destroy());
  }

  /** Gives the socket back, with the bytes that were not read. */
  end(): Buffer {
    this.#endLogin();
    return this.client.release();
  }
}
