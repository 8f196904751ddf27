/** What the kernel's tables say of a dead server's sockets. */
import { expect, test } from "vitest";
import { countOrphansInTable } from "../../../../agent/member/firewall/listeners.ts";

const PORT = 5_432;
const HEAD = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode";

function line({ local = "0100007F:1538", state = "04", queue = "00000011", inode = "0" } = {}): string {
  return `   0: ${local} 0100007F:C350 ${state} ${queue}:00000000 01:00000014 00000003     0        0 ${inode} 2 ffff88`;
}

// Spec: KERNEL-2
test("a socket on the server's port counts as orphaned if no process holds it and it has unsent bytes", () => {
  expect(
    countOrphansInTable(
      [HEAD, line(), line({ local: "00000000000000000000000001000000:1538", state: "09" })].join("\n"),
      PORT,
    ),
  ).toBe(2);
});

test.each([
  ["held by a process", { inode: "24680" }],
  ["without unsent bytes", { queue: "00000000" }],
  ["in TIME_WAIT", { state: "06" }],
  ["on another port", { local: "0100007F:1539" }],
  ["the client's end", { local: "0100007F:C350" }],
])("a socket does not count as an orphan of a dead server if it is %s", (_, socket) => {
  expect(countOrphansInTable([HEAD, line(socket)].join("\n"), PORT)).toBe(0);
});
