/** Ends the process on another system. The agent needs /proc and flock, and servers are only fetched for Linux. */
export function requireLinux(what) {
  if (process.platform === "linux") return;
  process.stderr.write(
    `${what} runs only on Linux; this is ${process.platform}: use a Linux machine, a container or WSL 2.\n`,
  );
  process.exit(1);
}
