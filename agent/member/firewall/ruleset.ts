/**
 * The rules of the lease firewall: one nftables table for each server, which lets traffic to and from the server's
 * ports pass only while a lease is valid. This file only builds scripts. `nft.ts` and `nft-session.ts` send them to the
 * kernel.
 *
 * Two limits close the port, whichever comes first.
 *
 * First, the open ports are elements of an nftables set, with a timeout. The kernel counts it on its monotonic clock,
 * from when the script is applied. It is exact to a hundredth of a second, whatever happens to the agent, the guardian
 * and the wall clock.
 *
 * Second, a rule names the lease's end as a wall clock time. So a script opens nothing if it was built under a lease,
 * but applied after the lease's end because its process hung. This rule also closes the port of a machine that was
 * suspended, whose monotonic clock did not advance. nftables accepts only whole seconds here, so the time is rounded
 * down. Rounding up would let a late script keep the port open for longer than the safety margin. During that last
 * second the lease may still be valid and be extended, so packets are only dropped, and TCP retransmits them.
 *
 * The rules cover both directions, and loopback. A paused server that resumes executes a COMMIT that is waiting in its
 * socket, and only rules for outgoing packets can hold back the acknowledgement.
 *
 * A closed port resets both ends of a session. Otherwise the client would wait forever, and the server's kernel would
 * retransmit the acknowledgement once the rules are gone. Resets always pass, because they can only end a session.
 * Clients are not reset with `ss -K`, which needs a running process, another program and a kernel option.
 * Spec: KERNEL-1, KERNEL-2
 */

/** The firewall of one server. */
export interface FirewallTarget {
  table: string;
  /** The server's TCP port. */
  port: number;
  /** Further TCP ports on which the server listens. */
  otherPorts?: readonly number[];
  /** False where the kernel refuses rules that change a packet. */
  canRewrite?: boolean;
}

/** How long the firewall lets traffic pass. */
export type OpenWindow =
  /** Open for `forMs` from when the script is applied, but never after `untilWallMs`. */
  { kind: "timed"; forMs: number; untilWallMs: number } | { kind: "endless" };

/** The prefix of every lease firewall table's name. */
export const TABLE_PREFIX = "interrex_";

/** The name of a server's table. Dataservice and host names contain no character that nft rejects. */
export function firewallTable(server: { dataservice: string; host: string; port: number }): string {
  return `${TABLE_PREFIX}${server.dataservice}_${server.host}_${server.port}`;
}

/**
 * The name of the nftables table that records which agent owns the firewall. Its only chain is named after that agent.
 * Install scripts refer to this chain, so those of any other agent fail.
 */
export function claimTable(table: string): string {
  return `${table}_agent`;
}

/**
 * Builds the script that makes `agent` the firewall's owner. From then on the kernel refuses an earlier agent's delayed
 * install scripts.
 */
export function claimScript({ table }: FirewallTarget, agent: string): string {
  const claim = claimTable(table);
  return [
    `add table inet ${claim}`,
    `delete table inet ${claim}`,
    `add table inet ${claim}`,
    `add chain inet ${claim} ${agent}`,
    "",
  ].join("\n");
}

/**
 * Builds the script that installs the firewall, replacing any table of the same name. The kernel refuses it unless
 * `agent` is the firewall's owner (see `claimScript`).
 *
 * With `isNew` the script deletes nothing, and is refused if the table exists. That is faster: after a `delete`
 * command, `nft` waits 20 ms for the kernel, even if there was nothing to delete. Spec: KERNEL-1, KERNEL-2
 */
export function installScript(
  { table, port, otherPorts = [], canRewrite = true }: FirewallTarget,
  agent: string,
  openWindow: OpenWindow,
  { isNew } = { isNew: false },
): string {
  const ports = [port, ...otherPorts];
  const element = openWindow.kind === "timed" ? `elements = { ${formatElements(ports, openWindow.forMs)} };` : "";
  const inward = ports.map((each) => `tcp dport ${each} tcp flags & rst != rst jump lease_in;`).join(" ");
  const outward = ports.map((each) => `tcp sport ${each} tcp flags & rst != rst jump lease_out;`).join(" ");
  return [
    `flush chain inet ${claimTable(table)} ${agent}`,
    ...(isNew ? [`create table inet ${table}`] : [`add table inet ${table}`, `delete table inet ${table}`]),
    `table inet ${table} {`,
    `  set lease { type inet_service; flags timeout; ${element} }`,
    ...closedChains(canRewrite),
    `  chain lease_in { }`,
    `  chain lease_out { }`,
    `  chain input { type filter hook input priority raw; policy accept; ${inward} }`,
    `  chain output { type filter hook output priority raw; policy accept; ${outward} }`,
    `}`,
    ...rules(table, openWindow),
    "",
  ].join("\n");
}

/**
 * Builds the script that keeps an existing firewall open for longer. The kernel refuses the whole script if the port's
 * timeout has expired or the table is gone. So an agent that has missed the closing of the port cannot reopen it by
 * accident.
 */
export function refreshScript(
  { table, port, otherPorts = [] }: FirewallTarget,
  openWindow: Extract<OpenWindow, { kind: "timed" }>,
): string {
  const ports = [port, ...otherPorts];
  return [
    `delete element inet ${table} lease { ${ports.join()} }`,
    `add element inet ${table} lease { ${formatElements(ports, openWindow.forMs)} }`,
    `flush chain inet ${table} lease_in`,
    `flush chain inet ${table} lease_out`,
    ...rules(table, openWindow),
    "",
  ].join("\n");
}

/** Builds the script that removes the firewall, if there is one. The table that records its owner stays. */
export function removeScript({ table }: FirewallTarget): string {
  return `add table inet ${table}\ndelete table inet ${table}\n`;
}

/** Builds the script that removes the firewall, and the table that records its owner. */
export function eraseScript({ table, port }: FirewallTarget): string {
  return removeScript({ table, port }) + removeScript({ table: claimTable(table), port });
}

function formatElements(ports: readonly number[], forMs: number): string {
  const ms = Math.max(1, Math.floor(forMs));
  return ports.map((port) => `${port} timeout ${Math.floor(ms / 1_000)}s${ms % 1_000}ms`).join();
}

function rules(table: string, openWindow: OpenWindow): string[] {
  if (openWindow.kind === "endless") return [];
  const until = Math.floor(openWindow.untilWallMs / 1_000);
  const chain = (direction: string, port: string) => [
    `add rule inet ${table} lease_${direction} tcp ${port} @lease meta time < ${until} return`,
    `add rule inet ${table} lease_${direction} tcp ${port} @lease meta time < ${until + 1} drop`,
    `add rule inet ${table} lease_${direction} goto closed_${direction}`,
  ];
  return [...chain("in", "dport"), ...chain("out", "sport")];
}

/**
 * Sets the TCP flags to RST and ACK. The checksum is computed afterwards. This is a raw payload write because `tcp
 * flags set` also writes the header length byte, and Linux 7.3 skips such a rule.
 */
const MAKE_RESET = "@th,104,8 set 0x14";

/**
 * Builds the chains for a closed port, which reset both ends of each session. `reject` resets only a packet's sender,
 * and a client that is waiting for a response sends nothing. So the server's first packet to each client is rewritten
 * into a reset, whose data TCP discards. When the server retransmits that packet, it is rejected, which resets the
 * server's end. New connections are dropped instead of rejected, because the port may open again.
 *
 * If the reset is lost, or the kernel refuses rules that rewrite packets, a client gets its error when it next sends
 * something, such as a TCP keepalive. Spec: KERNEL-2
 */
function closedChains(canRewrite: boolean): string[] {
  const families = canRewrite ? Object.entries({ ip: "ipv4_addr", ip6: "ipv6_addr" }) : [];
  const resets = families.map(([ip]) => {
    const client = `${ip} daddr . tcp dport`;
    return `${client} != @reset_${ip} add @reset_${ip} { ${client} } ${MAKE_RESET} accept;`;
  });
  return [
    ...families.map(([ip, type]) => `  set reset_${ip} { type ${type} . inet_service; flags dynamic; size 65535; }`),
    `  chain closed_in { tcp flags & syn == syn drop; reject with tcp reset; }`,
    `  chain closed_out { ${resets.join(" ")} reject with tcp reset; }`,
  ];
}
