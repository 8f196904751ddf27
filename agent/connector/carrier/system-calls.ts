/** The few system calls of Linux that the carrier needs and Node does not offer. None of them waits, except `waitForReadable`. */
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
const EVENTS_AT_ONCE = 256;

/** `struct epoll_event` in words of 32 bits: its length, and where its data begins. On x86-64 it is packed. */
const EVENT_LAYOUTS: Partial<Record<NodeJS.Architecture, { words: number; dataAt: number }>> = {
  x64: { words: 3, dataAt: 1 },
  arm64: { words: 4, dataAt: 2 },
};

/** A negative result is the system's error number, as in libuv. */
export interface SystemCalls {
  /** Returns the descriptor of a new epoll instance. */
  createEpoll: () => number;
  /** `waitForReadable` names the socket by `slot` from now on. */
  watch: (epoll: number, socket: number, slot: number) => number;
  unwatch: (epoll: number, socket: number) => void;
  /** Waits until sockets have bytes, an end or an error to report, and calls `onReadable` for each. */
  waitForReadable: (epoll: number, timeoutMs: number, onReadable: (slot: number) => void) => void;
  /** Returns the number of bytes; 0 at the end. */
  receive: (socket: number, into: Uint8Array) => number;
  /** Returns how many of the first `length` bytes the kernel has taken. */
  send: (socket: number, bytes: Uint8Array, length: number) => number;
  /** By the clock that goes on while the machine sleeps. */
  bootNowNs: () => bigint;
}

/** Throws where they cannot be had: on another processor, or without the optional package `koffi`. */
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
  const epollWait = declare("int epoll_wait(int epoll, void *events, int count, int timeout)");
  const recv = declare("long recv(int fd, void *bytes, size_t length, int flags)");
  const send = declare("long send(int fd, void *bytes, size_t length, int flags)");
  const clockGetTime = declare("int clock_gettime(int clock, void *time)");
  const events = new Int32Array(EVENTS_AT_ONCE * words);
  const time = new BigInt64Array(2);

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
      const count = orError(epollWait(epoll, events, EVENTS_AT_ONCE, timeoutMs));
      if (count < 0 && count !== -constants.errno.EINTR) throw new Error(`epoll_wait: ${getSystemErrorName(count)}`);
      for (let each = 0; each < count; each += 1) onReadable(events[each * words + dataAt] ?? 0);
    },
    receive: (socket, into) => orError(recv(socket, into, into.length, MSG_DONTWAIT)),
    send: (socket, bytes, length) => orError(send(socket, bytes, length, MSG_DONTWAIT | MSG_NOSIGNAL)),
    bootNowNs: () => {
      if (clockGetTime(CLOCK_BOOTTIME, time) < 0) throw new Error("the boot clock cannot be read");
      return (time[0] ?? 0n) * 1_000_000_000n + (time[1] ?? 0n);
    },
  };
}
