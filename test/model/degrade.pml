/*
 * `degrade` in a pair: commits stop waiting for the replica, by the coordinator's decision or by an operator's order.
 * Such commits can be lost, but never silently. Read sync.pml first, which checks the sets that ask for a replica.
 *
 *   G1  The replica is not promoted while the primary writes.
 *   G2  A failover that is called lossless has every acknowledged commit.
 */
#include "common.pml"

/* The bounds of a search. The primary releases its commits after `silence` ticks without a reply. */
byte silence = 3, writes = 2;
byte seekLosslessFailover, seekReportedLoss, seekProtectionAfterRelease;

bool storesLoweredSet = true; /* SYNC-13: The coordinator stores a lowered set before the primary gets it. */
bool countsUntilCaughtUp = true; /* SYNC-1: A lowered set counts until the replica has what was written under it. */
bool needsOrder = true; /* ALONE-13: Only an operator excuses the replica. Silence does not. */
bool waitsForSilence = true; /* ALONE-13: Commits are released only after a long time without a reply. */
bool suspectsRelease = true; /* ALONE-13: A primary that may have been unanswered for so long may have released them. */
bool reportsUntilHeard = true; /* ALONE-13: The primary reports a release until a reply comes, even if it is over. */

/* The logs are counts of writes. */
byte written, received, acknowledged;

/* The primary. With `isWaived` it needs no promise, and with `isReleased` it does not wait although its set says so. */
bit isOpen = 1, waitsBySet = 1, isWaived, isReleased, owesReport;
byte silentFor;

/* The coordinator. `hasGap`: some commits may not have waited. `unansweredFor` is an upper bound of `silentFor`. */
bit setWaits = 1, hasGap, isOver;
byte unansweredFor;

#define WAITS (waitsBySet && !isReleased)

/* Spec: WATCH-4, ALONE-13. Code: reportReleasedCommits, recordRepairs, advanceGap, retireCovered. */
inline handlePoll() {
  IF(isReleased || owesReport, hasGap = 1);
  IF(setWaits && WAITS && !owesReport && (received == written || !countsUntilCaughtUp), hasGap = 0)
}

proctype primary() {
  do
  :: d_step { isOpen && written < writes -> written++; printf("db0 makes write %d\n", written) }
  :: d_step { isOpen && acknowledged < (WAITS -> received : written) -> acknowledged++;
       printf("db0 acknowledges write %d\n", acknowledged) }
  :: d_step { isOpen -> printf("db0 polls, and the reply is lost\n"); handlePoll() }
  /* Spec: SYNC-2. Code: recordSyncSet, clearJournal, lastAliveWallMs. */
  :: d_step { isOpen -> printf("db0 polls, and gets the reply\n"); handlePoll();
       IF(waitsBySet != setWaits, waitsBySet = setWaits; isReleased = 0);
       owesReport = 0; isWaived = 0; silentFor = 0; unansweredFor = 0 }
  /* Spec: ALONE-9. Code: advanceContinuing. */
  :: d_step { isOpen && silentFor && !isWaived -> printf("the replica is excused\n"); isWaived = 1 }
  /* Spec: ALONE-13. Code: releaseCommitsIfDue. */
  :: d_step { isOpen && isWaived && WAITS && (silentFor >= silence || !waitsForSilence) ->
       printf("db0 releases its commits\n"); isReleased = 1; owesReport = 1 }
  /* The replica is close behind, and may still lack commits. Spec: ALONE-13. Code: awaitReplicaIfBack. */
  :: d_step { isOpen && isReleased -> printf("commits wait for db1 again\n");
       isReleased = 0; isWaived = 0; owesReport = reportsUntilHeard;
       GOAL(seekProtectionAfterRelease, acknowledged > received, "found: commits wait again after a release\n") }
  :: d_step { isOpen -> printf("the host of db0 is lost\n"); isOpen = 0 }
  :: d_step { isOpen && received < written -> received++; printf("db1 receives write %d\n", received) }
  od
}

#define IS_LOSSLESS (!hasGap && (unansweredFor < silence || !suspectsRelease))

proctype coordinator() {
  do
  /* Spec: SYNC-13, SYNC-14. Code: pauseSilentAcknowledgers, updatePrimarySet. */
  :: d_step { !isOver && setWaits -> printf("the coordinator lowers the sync set\n"); setWaits = 0;
       hasGap = hasGap || storesLoweredSet }
  :: d_step { !isOver && !setWaits -> printf("the coordinator raises the sync set\n"); setWaits = 1 }
  /*
   * Without the replica's promise the lease has ended, unless the replica is excused. An operator vouches that it is not
   * promoted then. Spec: ALONE-9, ALONE-13. Code: isProtected, mayHaveReleasedCommits.
   */
  :: d_step { !isOver && (!isOpen || !isWaived || !needsOrder) -> printf("db1 is promoted\n");
       GUARANTEE(!(isOpen && isWaived), "G1: two servers accept writes\n");
       GUARANTEE(!IS_LOSSLESS || received >= acknowledged, "G2: a failover that is called lossless lacks a commit\n");
       GOAL(seekLosslessFailover, IS_LOSSLESS && acknowledged, "found: a lossless failover\n");
       GOAL(seekReportedLoss, received < acknowledged, "found: a loss that is reported\n");
       isOver = 1; isOpen = 0 }
  od
}

init {
  atomic { CONFIGURE; run primary(); run coordinator() }
  do
  :: d_step { printf("-- a tick passes\n"); silentFor = MIN(silentFor + 1, silence); unansweredFor = MIN(unansweredFor + 1, silence) }
  od
}
