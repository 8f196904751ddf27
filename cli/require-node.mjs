// Ends the process on a Node that is too old. It is plain JavaScript, so that such a Node can run it. npm runs it before
// an installation too, which then fails and leaves the installed version working.
const OLDEST_MAJOR = 26;

if (Number.parseInt(process.versions.node, 10) < OLDEST_MAJOR) {
  process.stderr.write(
    `Interrex needs Node ${OLDEST_MAJOR} or newer; this is Node ${process.versions.node}.\n` +
      "Install that, or use Interrex's .deb or .rpm packages, which contain their own Node.\n",
  );
  process.exit(1);
}
