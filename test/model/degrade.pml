/*
 * `degrade` in a pair: commits stop waiting for the replica, by the coordinator's decision or by an operator's order.
 * Only an operator gives such commits up. Read sync.pml first, which checks the sets that ask for a replica.
 *
 *   G1  The replica is not promoted while the primary writes.
 *   G2  The replica is promoted only with every acknowledged commit, unless an operator accepts the loss.
 *   L1  It is refused only if the primary may have committed alone, for all that the coordinator has sent and heard.
 */
#include "common.pml"

/* The bounds of a search. The primary releases its commits after `silence` ticks without a reply. */
byte silence = 3, writes = 2;
byte seekLosslessFailover, seekAcceptedLoss, seekFetchedLog, seekProtectionAfterRelease;

bool refusesInDoubt = true; /* SYNC-15: A replica that may lack commits is not promoted automatically. */
bool needsWholeLog = true; /* SYNC-15: A dead server's log ends the doubt only when the replica has all of it. */
bool lowersForPoll = true; /* SYNC-15: The set is lowered only for the reply to a poll of the primary. */
bool storesLoweredSet = true; /* SYNC-13: The coordinator stores a lowered set before the primary gets it. */
bool countsUntilCaughtUp = true; /* SYNC-1: A lowered set counts until the replica has what was written under it. */
bool needsOrder = true; /* ALONE-13: Only an operator excuses the replica. Silence does not. */
bool waitsForSilence = true; /* ALONE-13: Commits are released only after a long time without a reply. */
bool suspectsRelease = true; /* ALONE-13: A primary that may have been unanswered for so long may have released them. */
bool reportsUntilHeard = true; /* ALONE-13: The primary reports a release until a reply comes, even if it is over. */

/* The logs are counts of writes. */
byte written, received, acknowledged;

/* The primary. With `isWaived` it needs no promise, and with `isReleased` it does not wait although its set says so. */
bit isOpen = 1, isReadable, waitsBySet = 1, isWaived, isReleased, owesReport;
byte silentFor;

/* The coordinator. `hasGap`: some commits may not have waited. `unansweredFor` is an upper bound of `silentFor`. */
bit setWaits = 1, hasGap, isOver;
byte unansweredFor;

/* Only for L1: a reply has allowed the primary to commit alone, or it has reported a release. */
bit wasPermitted;

#define WAITS (waitsBySet && !isReleased)

/* Spec: WATCH-4, ALONE-13. Code: reportReleasedCommits, recordRepairs, advanceGap, retireCovered. */
inline handlePoll() {
  IF(isReleased || owesReport, hasGap = 1; wasPermitted = 1);
  IF(setWaits && WAITS && !owesReport && (received == written || !countsUntilCaughtUp), hasGap = 0; wasPermitted = 0);
  IF(!setWaits, wasPermitted = 1)
}

/* Spec: SYNC-13, SYNC-15. Code: pauseSilentAcknowledgers, updatePrimarySet, mayCommitAlone. */
inline lowerSet() {
  printf("the coordinator lowers the sync set\n"); setWaits = 0; hasGap = hasGap || storesLoweredSet
}

proctype primary() {
  do
  :: d_step { isOpen && written < writes -> written++; printf("db0 makes write %d\n", written) }
  :: d_step { isOpen && acknowledged < (WAITS -> received : written) -> acknowledged++;
       printf("db0 acknowledges write %d\n", acknowledged) }
  :: d_step { isOpen -> printf("db0 polls, and the reply is lost\n"); handlePoll() }
  :: d_step { isOpen && setWaits -> printf("db0 polls\n"); lowerSet(); handlePoll() }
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
  :: d_step { isOpen && !isWaived -> printf("the server of db0 crashes, and its agent reads its log\n");
       isOpen = 0; isReadable = 1 }
  :: d_step { isReadable -> printf("the host of db0 is lost\n"); isReadable = 0 }
  /* Spec: CHOOSE-10. Code: beginSalvage. */
  :: d_step { (isOpen || isReadable) && received < written -> received++; printf("db1 receives write %d\n", received) }
  od
}

#define IS_SUSPECTED (unansweredFor == silence && suspectsRelease)
#define HAS_WHOLE_LOG (isReadable && (received == written || !needsWholeLog))
#define IS_IN_DOUBT ((hasGap || IS_SUSPECTED) && !HAS_WHOLE_LOG)

proctype coordinator() {
  do
  :: d_step { !isOver && setWaits && !lowersForPoll -> lowerSet() }
  /* Spec: SYNC-14. Code: mayJoinSet. */
  :: d_step { !isOver && !setWaits -> printf("the coordinator raises the sync set\n"); setWaits = 1 }
  /*
   * Without the replica's promise the lease has ended, unless the replica is excused. An operator vouches that it is not
   * promoted then. Spec: ALONE-9, ALONE-13, SYNC-15. Code: findMissingCommits, holdsLogOf, mayHaveReleasedCommits.
   */
  :: d_step { !isOver && (!isOpen || !isWaived || !needsOrder) && (!IS_IN_DOUBT || !refusesInDoubt) ->
       printf("db1 is promoted\n");
       GUARANTEE(!(isOpen && isWaived), "G1: two servers accept writes\n");
       GUARANTEE(received >= acknowledged, "G2: an automatic failover gives up a commit\n");
       GOAL(seekLosslessFailover, !hasGap && acknowledged, "found: a failover under the sync set\n");
       GOAL(seekFetchedLog, hasGap && acknowledged, "found: a failover with the dead server's log\n");
       isOver = 1; isOpen = 0 }
  /* Spec: SYNC-15. Code: whyLossNeedsOperator, refuseLoss. */
  :: d_step { !isOver && !isOpen && IS_IN_DOUBT -> printf("the failover is refused, and an operator accepts the loss\n");
       GUARANTEE(wasPermitted || IS_SUSPECTED, "L1: a failover is refused without need\n");
       GOAL(seekAcceptedLoss, received < acknowledged, "found: a loss that an operator has accepted\n");
       isOver = 1 }
  od
}

init {
  atomic { CONFIGURE; run primary(); run coordinator() }
  do
  :: d_step { printf("-- a tick passes\n"); silentFor = MIN(silentFor + 1, silence); unansweredFor = MIN(unansweredFor + 1, silence) }
  od
}
