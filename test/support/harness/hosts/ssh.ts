/** Sets up ssh logins between test hosts. */
import type { Machine } from "./machine.ts";

/** Lets root on `from` log in to each of `targets`, by name or address. */
export async function allowSsh(from: Machine, targets: Machine[]): Promise<void> {
  const names = targets.map(({ name, address }) => `Host ${name}\n  HostName ${address}\n`).join("");
  await from.type("apt-get install openssh-client; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519");
  await from.type("cat > .ssh/config", `StrictHostKeyChecking accept-new\n${names}`);
  const key = await from.type("cat .ssh/id_ed25519.pub");
  const admit = "install -d -m 700 .ssh; cat >> .ssh/authorized_keys; apt-get install openssh-server";
  await Promise.all(targets.map((host) => host.type(admit, key)));
}
