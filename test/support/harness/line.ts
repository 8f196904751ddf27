/** A relay from an agent to the coordinator. Once it is cut, nothing goes through, and neither side is told. */
import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { until } from "./until.ts";

export class Line {
  readonly #sockets = new Set<Socket>();
  readonly #server;
  #isCut = false;
  #hasAnswered = false;

  /** `roundTripMs` is added to every exchange, half of it in each direction. */
  constructor(port: number, roundTripMs = 0) {
    this.#server = createServer((caller) => {
      this.#sockets.add(caller);
      caller.on("error", () => caller.destroy());
      if (this.#isCut) return;
      const onward = connect(port, "127.0.0.1");
      this.#sockets.add(onward);
      for (const socket of [caller, onward]) {
        socket.on("error", () => socket.destroy());
        socket.on("close", () => {
          const end = (): void => {
            for (const each of [caller, onward]) this.#sockets.delete(each.destroy());
          };
          // What is still under way must arrive first.
          if (roundTripMs === 0) end();
          else setTimeout(end, roundTripMs);
        });
      }
      if (roundTripMs === 0) caller.pipe(onward).pipe(caller);
      else
        for (const [from, to] of [
          [caller, onward],
          [onward, caller],
        ] as const)
          forwardLate(from, to, roundTripMs / 2);
      onward.once("data", () => (this.#hasAnswered = true));
    });
  }

  /** Settles when an answer has come through it. */
  async answered(): Promise<void> {
    await until("the agent speaks to the coordinator through the line", { everyMs: 50 }, () => this.#hasAnswered);
  }

  async open(): Promise<string> {
    this.#server.listen(0, "127.0.0.1");
    await once(this.#server, "listening");
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  cut(): void {
    this.#isCut = true;
    for (const socket of this.#sockets) socket.unpipe().pause();
  }

  async close(): Promise<void> {
    for (const socket of this.#sockets) socket.destroy();
    this.#server.close();
    await once(this.#server, "close");
  }
}

function forwardLate(from: Socket, to: Socket, delayMs: number): void {
  to.setNoDelay(true);
  from.on("data", (chunk: Buffer) => setTimeout(() => to.writable && to.write(chunk), delayMs));
}
