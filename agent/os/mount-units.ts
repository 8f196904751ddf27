/** Returns the names that systemd gives to a mount at this directory, and at each one above it. */
export function formatMountUnits(directory: string): string {
  const escape = (name: string): string =>
    Buffer.from(name)
      .toString("latin1")
      .replaceAll(/[^\w:.]/g, (byte) => `\\x${byte.charCodeAt(0).toString(16)}`);
  const names = directory.split("/").filter(Boolean).map(escape);
  return names.map((_, index) => `${names.slice(0, index + 1).join("-")}.mount`).join(" ");
}
