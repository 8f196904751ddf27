/** The Linux system calls that the carrier needs and Node does not expose. Only `waitForReadable` blocks. */
import { createRequire } from "node:module";
import { constants } from "node:os";
import { getSystemErrorName } from "node:util";
import type * as Koffi from "koffi";

const CLOCK_BOOTTIME = 7;
const EPOLL_CLOEXEC = 0x80000;
const EPOLL_CTL_ADD = 1;
const EPOLL_CTL_DEL = 2;
const EPOLLIN = 1;
const MSG_DONTWAIT = 0x40;
const MSG_NOSIGNAL = 0x4000;
const { EINTR } = constants.errno;
const MAX_EVENTS = 256;
const CHUNK_BYTES = 65_536;

/**
 * The size of `struct epoll_event` and the offset of its data field, in 32-bit words. The struct is packed on x86-64.
 */
const EVENT_LAYOUTS: Partial<Record<NodeJS.Architecture, { words: number; dataAt: number }>> = {
  x64: { words: 3, dataAt: 1 },
  arm64: { words: 4, dataAt: 2 },
};

/** A negative result is a negated errno, as in libuv. */
export interface SystemCalls {
  /** Returns the descriptor of a new epoll instance. */
  createEpoll: () => number;
  /** Adds the socket to the epoll set. `waitForReadable` reports it as `slot`. */
  watch: (epoll: number, socket: number, slot: number) => number;
  unwatch: (epoll: number, socket: number) => void;
  /** Blocks until sockets have data, EOF or an error, and calls `onReadable` for each. Returns false on timeout. */
  waitForReadable: (epoll: number, timeoutMs: number, onReadable: (slot: number) => void) => boolean;
  /** The buffer that `receive` fills and `send` reads. */
  chunk: Uint8Array;
  /** Returns the number of bytes read, or 0 at EOF. */
  receive: (socket: number) => number;
  /** Sends the first `length` bytes of `chunk`, and returns how many the kernel accepted. */
  send: (socket: number, length: number) => number;
  /** Reads CLOCK_BOOTTIME, which keeps running while the machine is suspended. */
  bootNowMs: () => number;
}

/** Throws on an unsupported CPU architecture, or if the optional package `koffi` is missing. */
export function loadSystemCalls(): SystemCalls {
  const layout = EVENT_LAYOUTS[process.arch];
  if (!layout) throw new Error(`it runs on x64 and arm64, and this is ${process.arch}`);
  const { words, dataAt } = layout;
  const koffi = createRequire(import.meta.url)("koffi") as typeof Koffi;
  const libc = koffi.load(null);
  const declare = (signature: string) => libc.func(signature) as (...values: unknown[]) => number;
  const orError = (result: number): number => (result < 0 ? -koffi.errno() : result);

  const epollCreate = declare("int epoll_create1(int flags)");
  const epollControl = declare("int epoll_ctl(int epoll, int operation, int fd, void *event)");
  const epollWait = declare("int epoll_wait(int epoll, uintptr_t events, int count, int timeout)");
  const recv = declare("int recv(int fd, uintptr_t bytes, size_t length, int flags)");
  const send = declare("int send(int fd, uintptr_t bytes, size_t length, int flags)");
  const clockGetTime = declare("int clock_gettime(int clock, uintptr_t time)");
  // Passing an address is faster than passing an array. It is safe because an ArrayBuffer's memory does not move, and
  // the closures below keep it alive.
  const events = new Int32Array(new ArrayBuffer(4 * words * MAX_EVENTS));
  const chunk = new Uint8Array(new ArrayBuffer(CHUNK_BYTES));
  /** A `struct timespec`: 64-bit seconds and nanoseconds, of which the low 32 bits are enough. */
  const time = new Uint32Array(new ArrayBuffer(16));
  const [eventsAddress, chunkAddress, timeAddress] = [events, chunk, time].map((memory) =>
    Number(koffi.address(memory)),
  );

  return {
    createEpoll: () => orError(epollCreate(EPOLL_CLOEXEC)),
    watch: (epoll, socket, slot) => {
      const event = new Int32Array(words);
      event[0] = EPOLLIN;
      event[dataAt] = slot;
      return orError(epollControl(epoll, EPOLL_CTL_ADD, socket, event));
    },
    unwatch: (epoll, socket) => void epollControl(epoll, EPOLL_CTL_DEL, socket, null),
    waitForReadable: (epoll, timeoutMs, onReadable) => {
      const count = orError(epollWait(epoll, eventsAddress, MAX_EVENTS, timeoutMs));
      if (count < 0 && count !== -EINTR) throw new Error(`epoll_wait: ${getSystemErrorName(count)}`);
      for (let index = 0; index < count; index += 1) onReadable(events[index * words + dataAt] ?? 0);
      return count !== 0;
    },
    chunk,
    receive: (socket) => orError(recv(socket, chunkAddress, chunk.length, MSG_DONTWAIT)),
    send: (socket, length) =>
      orError(send(socket, chunkAddress, Math.min(length, chunk.length), MSG_DONTWAIT | MSG_NOSIGNAL)),
    bootNowMs: () => {
      if (clockGetTime(CLOCK_BOOTTIME, timeAddress) < 0) throw new Error("the boot clock cannot be read");
      return (time[0] ?? 0) * 1_000 + (time[2] ?? 0) / 1e6;
    },
  };
}
