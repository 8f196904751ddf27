/** Hosts that are known by name, and a name service that hangs, fails, and changes its mind. Spec: NET-4 */
import { execFile } from "node:child_process";
import { connect, createServer } from "node:net";
import { promisify } from "node:util";
import { describe, expect, test } from "vitest";
import { resolveWithGetent, NameService, type Address } from "../../../../agent/os/name-service.ts";
import { listenOn } from "../peer/asking.ts";

const FIRST: Address[] = [{ address: "127.0.0.1", family: 4 }];
const SECOND: Address[] = [{ address: "127.0.0.2", family: 4 }];
const FRESH_MS = 1_000;
const DEADLINE_MS = 20_000;
const NAME = "db2.internal";

/** A name service in our hands: `questions` are those that wait for an answer. */
function inOurHands() {
  const questions: { name: string; answer: (addresses: Address[]) => void; fail: (error: Error) => void }[] = [];
  const troubles: string[] = [];
  let nowMs = 0;
  const names = new NameService({
    resolveName: (name) => new Promise((answer, fail) => void questions.push({ name, answer, fail })),
    nowMs: () => nowMs,
    onFailure: (name, address, why) => troubles.push(`${name} ${address} ${why}`),
  });
  const pass = (ms: number) => void (nowMs += ms);
  /** Has the name answered with the first address, and that become old. */
  const known = async () => {
    const resolved = names.resolve(NAME);
    questions.shift()?.answer(FIRST);
    await resolved;
    pass(FRESH_MS);
  };
  return { names, questions, troubles, pass, known };
}

describe("a host name", () => {
  test("is looked up once for concurrent callers, and in parallel with other names", async () => {
    const { names, questions } = inOurHands();
    const wanted = [names.resolve(NAME), names.resolve(NAME), names.resolve("db3.internal")];
    expect(questions.map(({ name }) => name)).toEqual([NAME, "db3.internal"]);
    questions[0]?.answer(FIRST);
    questions[1]?.answer(SECOND);
    expect(await Promise.all(wanted)).toEqual([FIRST, FIRST, SECOND]);
  });

  test("that was just resolved is not looked up again", async () => {
    const { names, questions, pass, known } = inOurHands();
    await known();
    pass(-1);
    expect(await names.resolve(NAME)).toEqual(FIRST);
    expect(questions).toEqual([]);
  });

  test("whose lookup hangs resolves to its last address, without a second lookup, until the answer arrives", async () => {
    const { names, questions, pass, known } = inOurHands();
    await known();
    expect(await names.resolve(NAME)).toEqual(FIRST);
    pass(10_000);
    expect(await names.resolve(NAME)).toEqual(FIRST);
    expect(questions.length).toBe(1);
    questions[0]?.answer(SECOND);
    await new Promise(setImmediate);
    expect(await names.resolve(NAME)).toEqual(SECOND);
  });

  test("whose lookup fails resolves to its last address, with one warning, until the next answer", async () => {
    const { names, questions, troubles, pass, known } = inOurHands();
    await known();
    for (let time = 0; time < 2; time += 1) {
      const resolved = names.resolve(NAME);
      questions.shift()?.fail(Object.assign(new Error("SERVFAIL"), { code: "EAI_AGAIN" }));
      expect(await resolved).toEqual(FIRST);
      pass(FRESH_MS);
    }
    expect(troubles).toEqual([`${NAME} 127.0.0.1 EAI_AGAIN`]);
    const resolved = names.resolve(NAME);
    questions.shift()?.answer(SECOND);
    expect(await resolved).toEqual(SECOND);
  });

  test("that was never resolved fails with its lookup, and is looked up again", async () => {
    const { names, questions } = inOurHands();
    const resolved = names.resolve(NAME);
    questions.shift()?.answer([]);
    await expect(resolved).rejects.toMatchObject({ code: "ENOTFOUND" });
    void names.resolve(NAME);
    expect(questions.length).toBe(1);
  });

  test("resolves to an address of the family that a connection asks for", async () => {
    const { names, questions } = inOurHands();
    const server = await listenOn(createServer((socket) => socket.end(String(socket.localAddress))));
    try {
      const socket = connect({ host: NAME, port: server.port, family: 4, lookup: names.lookup });
      questions.shift()?.answer([{ address: "::1", family: 6 }, ...FIRST]);
      expect(String(await socket.setEncoding("utf8").toArray())).toBe("127.0.0.1");
    } finally {
      server.close();
    }
  });
});

describe("the system's resolver", () => {
  test("resolves localhost, and fails for an unknown name", async () => {
    const { signal } = new AbortController();
    expect(await resolveWithGetent("localhost", signal)).toContainEqual(FIRST[0]);
    await expect(resolveWithGetent("nobody.invalid", signal)).rejects.toMatchObject({ code: "ENOTFOUND" });
    await expect(resolveWithGetent("-s", signal)).rejects.toMatchObject({ code: "ENOTFOUND" });
  });

  // A name server that takes questions and answers none needs a network and a resolver's configuration of its own.
  test.skipIf(process.getuid?.() !== 0)(
    "may hang on one name without blocking other names or the exit of the process",
    async () => {
      const program = new URL("hanging-names.ts", import.meta.url).pathname;
      const script = `ip link set lo up
        echo 'nameserver 127.0.0.99' > "$0/resolv.conf"; mount --bind "$0/resolv.conf" /etc/resolv.conf
        echo '127.0.0.1 localhost ${NAME}' > "$0/hosts"; mount --bind "$0/hosts" /etc/hosts
        exec "$1" "$2" ${NAME}`;
      const inside = [
        "--mount",
        "--net",
        "sh",
        "-c",
        `mount -t tmpfs none "$0" && ${script}`,
        "/mnt",
        process.execPath,
      ];
      const { stdout } = await promisify(execFile)("unshare", [...inside, program], {
        timeout: DEADLINE_MS,
        killSignal: "SIGKILL",
      });
      expect(stdout.trim()).toBe(`${NAME} promises, and 8 polls were not answered: timeout`);
    },
  );
});
