/** Holds a client's channel while it negotiates TLS with the connector, before any server is dialled. Spec: TLS-2 */
import { NOTHING } from "../bytes.ts";
import type { Talk } from "../mover-interface.ts";
import { Channel, type Link } from "./channel.ts";
import type { Moves } from "./moves.ts";
import { beginLogin } from "./login-limits.ts";

const NO_SERVER = { member: "", host: "", port: 0 };
/** This is more than the requests for encryption need. */
const MAX_BYTES = 32_768;

export class Reception implements Talk {
  readonly destination = null;
  readonly isWaitingForResponse = false;
  readonly isInSession = false;
  readonly client: Channel;
  readonly #endLogin: () => void;

  constructor(link: Link, { tls, clientTls }: Moves, onLink: (link: Link) => void) {
    // No server data is relayed here, so traffic is allowed even without a valid route.
    const options = { target: NO_SERVER, tls, clientTls, mayPass: () => true, maxBytes: MAX_BYTES };
    this.client = new Channel({ link, first: NOTHING, onLink, ...options });
    this.#endLogin = beginLogin(() => this.client.link.stream.destroy());
  }

  abandon(): void {
    this.end();
  }

  /** Releases the socket, and returns the unread bytes. */
  end(): Buffer {
    this.#endLogin();
    return this.client.release();
  }
}
