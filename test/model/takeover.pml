/*
 * Why two coordinators never open two primaries, although they share no storage and hold no vote. Read lease.pml first.
 *
 * A standby has a copy of the active coordinator's state, which may be outdated. To take over, it gives itself a higher
 * installation number. Members obey only the highest number that they have seen. The new coordinator decides nothing
 * until every member that the old one could open has named that number. Meanwhile the primary writes on promises.
 * Members also return a voucher of the last state that they were told of, which shows whether the copy is outdated.
 *
 *   G1  No two servers accept writes at the same time.
 *
 * Here a standby may take over at any moment, even from a healthy coordinator. Leases and promises are simplified,
 * because lease.pml checks their details: all timers have the same length, and stopping a server takes no time.
 * Promises matter only if `ttl` is at least 2, because a single tick ends every lease.
 */
#include "common.pml"

/* The bounds of a search. With `startsCalm`, no time passes and no server stops until the last takeover has begun. */
byte epochs = 2, takeovers = 1, listChanges = 0, ttl = 2, hasSlowReply = 0, hasLink = 1, startsCalm = 0;
byte seekTakeover, seekWriteOnPromises, seekRestoration;

bool takesHigherNumber = true; /* ONE-1: A coordinator that takes over has a higher number. */
bool obeysOnlyHighest = true; /* ONE-2: A member drops a reply with a lower number than it has seen. */
bool stepsDown = true; /* ONE-2: A coordinator that is shown a higher number refuses all polls. */
bool awaitsPrimary = true; /* ONE-3: The primary must confirm a takeover. */
bool awaitsElectorate = true; /* ONE-3: So must its electorate. */
bool awaitsPrimarysList = true; /* ONE-3: That includes those who are only on the list that the primary has. */
bool awaitsAllAfterRelease = true; /* ONE-3: If the primary does not hold its reign, all members must. */
bool waitsAgainAfterTakeover = true; /* ONE-3: The new coordinator counts the whole wait for the lease again. */
bool checksVouchers = true; /* ONE-5: A voucher of an unknown state shows that a copy is outdated. */
bool distrustsRestoredList = true; /* ALONE-6: After that, the primary must confirm the whole electorate again. */

typedef Member {
  byte open, released, lease, promise, list, listVersion;
  byte number;                   /* The highest installation number that it has seen. */
  byte voucherNumber, voucherVersion, voucherEpoch
}
Member db[N];

mtype = { DECIDING, TAKING_OVER, STANDBY };
typedef Coordinator {
  mtype standing; byte number;
  byte known[4];                 /* For each installation number, the last version that this state descends from. */
  byte epoch, primary, electorate, unconfirmed, listVersion, wait;
  bit isOpened, isEnded, isByTimeout, isRestoring;
  /* During a takeover: who has named its number, and what the primary has reported. */
  byte named, primarysList; bit isPrimaryHolding
}
/* The third entry stays empty. */
Coordinator co[3];
byte takeoversMade, listChangesMade;

/* Any poll can be answered at once, or lose its reply. One reply with a lease at a time can be delayed or repeated. */
mtype = { POLL, REPLY };
typedef Message { mtype kind;
  byte host, number, inEpoch, released, list, listVersion, left, voucherNumber, voucherVersion;
  bit promotes, isAfterTimeout }
Message quick, slow;

inline erase(msg) {
  msg.kind = 0; msg.host = 0; msg.number = 0; msg.inEpoch = 0; msg.released = 0; msg.list = 0; msg.listVersion = 0;
  msg.left = 0; msg.voucherNumber = 0; msg.voucherVersion = 0; msg.promotes = 0; msg.isAfterTimeout = 0
}

/* Spec: ONE-2, ID-9. Code: buildMemberPoll. */
inline sendPoll(msg) {
  erase(msg); msg.kind = POLL; msg.host = me; msg.number = db[me].number; msg.left = ttl;
  msg.inEpoch = db[me].open; msg.released = db[me].released; msg.list = db[me].list;
  msg.listVersion = db[me].listVersion;
  msg.voucherNumber = db[me].voucherNumber; msg.voucherVersion = db[me].voucherVersion
}

#define DECIDES(c) (co[c].standing == DECIDING && !co[c].isRestoring)
#define IS_SERVING(c) (!co[c].isEnded && co[c].isOpened)
#define NEW_VERSION(c) co[c].known[co[c].number]++

inline forgetReports(c) { co[c].named = 0; co[c].primarysList = 0; co[c].isPrimaryHolding = 0; co[c].wait = 0 }

inline copyState(c, from) {
  for (i : 0 .. 3) { co[c].known[i] = co[from].known[i] } i = N;
  co[c].number = co[from].number; co[c].epoch = co[from].epoch; co[c].primary = co[from].primary;
  co[c].electorate = co[from].electorate; co[c].unconfirmed = co[from].unconfirmed;
  co[c].listVersion = co[from].listVersion;
  co[c].isOpened = co[from].isOpened; co[c].isEnded = co[from].isEnded; co[c].isByTimeout = co[from].isByTimeout;
  co[c].isRestoring = co[from].isRestoring
}

/* The members that the other coordinator could open. Spec: ONE-3. Code: electableElsewhere. */
#define MUST_CONFIRM(c) (IS_SERVING(c) && !co[c].isRestoring && (co[c].isPrimaryHolding || !awaitsAllAfterRelease) -> \
  awaitsPrimary * BIT(co[c].primary) | \
    awaitsElectorate * ((co[c].electorate | co[c].primarysList) & ~BIT(co[c].primary)) : EVERYBODY)

/* Spec: ONE-3. Code: confirmTakeover, beginToDecide. */
inline recordConfirmation(c, msg) {
  IF(msg.number == co[c].number, co[c].named = co[c].named | BIT(msg.host));
  IF(msg.host == co[c].primary, co[c].isPrimaryHolding = msg.inEpoch >= co[c].epoch;
    co[c].primarysList = awaitsPrimarysList * msg.list);
  IF((MUST_CONFIRM(c) & ~co[c].named) == 0,
    printf("coordinator %d has taken over\n", c);
    co[c].standing = DECIDING; forgetReports(c); co[c].wait = waitsAgainAfterTakeover * ttl; NEW_VERSION(c))
}

/*
 * This is the poll of lease.pml in short.
 * Spec: PROOF-1, ALONE-6, LEASE-7. Code: advanceReigning, recordConfirmation, grantLease.
 */
inline decide(c, msg) {
  IF(msg.released >= co[c].epoch && !co[c].isEnded,
    printf("coordinator %d knows that epoch %d is released\n", c, co[c].epoch); co[c].isEnded = 1);
  IF(msg.released >= co[c].epoch && co[c].isOpened, co[c].isByTimeout = 0);
  IF(!co[c].isEnded && msg.inEpoch == co[c].epoch,
    co[c].isOpened = 1; co[c].isByTimeout = 0; IF(msg.listVersion >= co[c].listVersion, co[c].unconfirmed = 0));
  IF(!co[c].isEnded && (msg.inEpoch == co[c].epoch || !co[c].isOpened),
    printf("coordinator %d grants db%d a lease for epoch %d\n", c, msg.host, co[c].epoch);
    co[c].wait = ttl; msg.kind = REPLY; msg.inEpoch = co[c].epoch; msg.promotes = !co[c].isOpened;
    msg.isAfterTimeout = co[c].isByTimeout;
    msg.list = co[c].electorate; msg.listVersion = co[c].listVersion;
    msg.voucherNumber = co[c].number; msg.voucherVersion = co[c].known[co[c].number])
}

/* Spec: ONE-2, ONE-5. Code: deferToOtherCoordinator, supersedeIfHigher, isVoucherAhead, processPoll. */
inline answerPoll(c, msg) {
  printf("coordinator %d gets a poll of db%d, which names number %d\n", c, msg.host, msg.number);
  IF(stepsDown && msg.number > co[c].number, printf("coordinator %d becomes the standby\n", c);
    co[c].standing = STANDBY; forgetReports(c);
    /* A state that will never be used again is emptied, to keep the search small. */
    IF(takeoversMade == takeovers, copyState(c, 2)));
  IF(co[c].standing != STANDBY && checksVouchers && msg.voucherVersion > co[c].known[msg.voucherNumber] &&
    !co[c].isRestoring,
    printf("coordinator %d sees that its state is outdated\n", c); co[c].isRestoring = 1);
  IF(co[c].standing == TAKING_OVER, recordConfirmation(c, msg));
  IF(DECIDES(c) && msg.host == co[c].primary, decide(c, msg));
  /* A reply without a lease only carries the number. */
  IF(msg.kind == POLL, i = msg.host; erase(msg); IF(co[c].standing != STANDBY, msg.kind = REPLY; msg.host = i); i = N);
  IF(msg.kind == REPLY, msg.number = co[c].number; msg.released = 0)
}

inline stopServer(m) {
  printf("db%d has stopped its server, and releases epoch %d\n", m, db[m].open);
  db[m].released = MAX(db[m].released, db[m].open); db[m].open = 0; db[m].lease = 0
}

/* Spec: OPEN-1, OPEN-3, ALONE-4. Code: recordDecisions, promote. */
inline obeyGrant(msg) {
  printf("db%d gets the lease for epoch %d from number %d\n", me, msg.inEpoch, msg.number);
  IF(msg.voucherNumber > db[me].voucherNumber || msg.voucherVersion > db[me].voucherVersion,
    db[me].voucherNumber = msg.voucherNumber; db[me].voucherVersion = msg.voucherVersion;
    db[me].voucherEpoch = msg.inEpoch);
  IF(msg.listVersion > db[me].listVersion, db[me].list = msg.list; db[me].listVersion = msg.listVersion);
  if
  :: msg.inEpoch == db[me].open -> db[me].lease = MAX(db[me].lease, msg.left)
  :: msg.promotes && msg.inEpoch > db[me].open ->
    if
    :: db[me].open || msg.inEpoch <= db[me].released || !msg.left || (msg.isAfterTimeout && db[me].promise) ->
      IF(db[me].open, stopServer(me)); printf("db%d refuses to open\n", me);
      db[me].released = MAX(db[me].released, msg.inEpoch)
    :: else ->
      printf("db%d opens in epoch %d\n", me, msg.inEpoch);
      EACH_MEMBER { GUARANTEE(!db[i].open, "G1: two servers accept writes\n") }
      GOAL(seekTakeover, me != 0 && msg.number > 0 && msg.isAfterTimeout,
        "found: a standby takes over, and replaces a lost primary\n");
      db[me].open = msg.inEpoch; db[me].lease = msg.left
    fi
  :: else
  fi
}

/* Spec: ONE-2. Code: recordReply, chooseCoordinator. */
inline obeyReply(msg) {
  IF(msg.kind == REPLY && (msg.number >= db[me].number || !obeysOnlyHighest),
    IF(msg.number > db[me].number, printf("db%d stores number %d\n", me, msg.number); db[me].number = msg.number);
    IF(msg.inEpoch, obeyGrant(msg)))
}

#define IS_CALM (startsCalm && takeoversMade < takeovers)
#define POLLING(c) \
  :: d_step { co[c].standing != STANDBY -> sendPoll(quick); answerPoll(c, quick); obeyReply(quick); erase(quick) } \
  :: d_step { co[c].standing != STANDBY -> \
       sendPoll(quick); answerPoll(c, quick); printf("the reply is lost\n"); erase(quick) } \
  :: d_step { hasSlowReply && DECIDES(c) && co[c].primary == me -> \
       sendPoll(slow); answerPoll(c, slow); printf("the reply is delayed\n"); IF(!slow.inEpoch, erase(slow)) }
#define PROMISES(m) (m == me || !HAS(db[me].list, m) || (!db[m].open && db[m].released <= db[me].open))

proctype member(byte me) {
  do
  POLLING(0) POLLING(1)
  :: d_step { slow.kind == REPLY && slow.host == me -> obeyReply(slow) }
  :: d_step { db[me].open && !IS_CALM -> stopServer(me) }
  /* Spec: ALONE-4. Code: extendLeaseByPromises. */
  :: d_step { db[me].open && PROMISES(0) && PROMISES(1) && PROMISES(2) ->
       printf("db%d extends its lease on the promises of the members with the mask %d\n", me, db[me].list & ~BIT(me));
       GOAL(seekWriteOnPromises, co[1].standing == TAKING_OVER && !co[0].wait,
         "found: the primary outlives its lease on promises during a takeover\n");
       db[me].lease = ttl; EACH_MEMBER { IF(i != me && HAS(db[me].list, i), db[i].promise = ttl) } skip }
  od
}

#define CHOOSING(m) \
  /* Spec: ALONE-6. Code: updateElectorate. */ \
  :: d_step { DECIDES(c) && IS_SERVING(c) && m < members && m != co[c].primary && listChangesMade < listChanges -> \
       listChangesMade++; co[c].listVersion++; NEW_VERSION(c); \
       co[c].electorate = co[c].electorate ^ BIT(m); \
       co[c].unconfirmed = (co[c].unconfirmed | BIT(m)) & co[c].electorate; \
       printf("coordinator %d changes its electorate: db%d is on it: %d\n", c, m, HAS(co[c].electorate, m)) } \
  /* After a release any member can be elected. Spec: PROOF-1, ALONE-6. Code: isElectable, startEpoch. */ \
  :: d_step { DECIDES(c) && co[c].isEnded && m < members && co[c].epoch < epochs && \
         (!co[c].isByTimeout || HAS(co[c].electorate & ~co[c].unconfirmed, m)) -> \
       IF(!co[c].isByTimeout, co[c].unconfirmed = 0; \
         IF(!HAS(co[c].electorate, m), co[c].electorate = co[c].electorate | BIT(m); co[c].listVersion++)); \
       co[c].epoch++; co[c].primary = m; co[c].isEnded = 0; co[c].isOpened = 0; co[c].wait = 0; NEW_VERSION(c); \
       printf("coordinator %d elects db%d for epoch %d\n", c, m, co[c].epoch) }

#define HAS_REPORTED(m) (m >= members || db[m].number == co[c].number)
#define OTHER (1 - c)

proctype coordinator(byte c) {
  do
  /* Spec: LEASE-4. Code: hasTimedOut. */
  :: d_step { DECIDES(c) && !co[c].isEnded && !co[c].wait && co[c].epoch < epochs ->
       printf("coordinator %d ends epoch %d: expired\n", c, co[c].epoch); co[c].isEnded = 1; co[c].isByTimeout = 1 }
  CHOOSING(0) CHOOSING(1) CHOOSING(2)

  /* The standby copies the state whenever the link allows. Spec: STANDBY-1. Code: mayCopy, toStandbyCopy. */
  :: d_step { hasLink && co[c].standing == STANDBY && co[OTHER].standing == DECIDING &&
       co[OTHER].number >= co[c].number && takeoversMade < takeovers ->
       printf("coordinator %d copies the other's state\n", c); copyState(c, OTHER) }
  /*
   * Numbers come from the time of day, so the later takeover has the higher one.
   * Spec: ONE-1, STANDBY-2. Code: beginTakeover.
   */
  :: d_step { co[c].standing == STANDBY && takeoversMade < takeovers ->
       takeoversMade++; IF(takesHigherNumber, co[c].number = takeoversMade);
       printf("coordinator %d begins a takeover with number %d\n", c, co[c].number);
       co[c].standing = TAKING_OVER; co[c].isPrimaryHolding = 1 }
  /*
   * An outdated coordinator waits until every member has had its reply and has reported again, so that no older reply
   * can still count. It then continues with the primary that it finds.
   * Spec: ID-9. Code: restoreFromMembers, rebuildFromMembers.
   */
  :: d_step { co[c].standing == DECIDING && co[c].isRestoring &&
       HAS_REPORTED(0) && HAS_REPORTED(1) && HAS_REPORTED(2) ->
       printf("coordinator %d rebuilds its state from the members' reports\n", c);
       IF(slow.kind == REPLY, erase(slow));
       co[c].isRestoring = 0; co[c].isEnded = 1; co[c].isOpened = 1; co[c].isByTimeout = 0; NEW_VERSION(c);
       EACH_MEMBER {
         co[c].known[db[i].voucherNumber] = MAX(co[c].known[db[i].voucherNumber], db[i].voucherVersion);
         co[c].epoch = MAX(co[c].epoch, db[i].voucherEpoch);
         /* Spec: ALONE-6. Code: adoptNewerVersion. */
         IF(db[i].listVersion > co[c].listVersion, co[c].listVersion = db[i].listVersion;
           co[c].unconfirmed = co[c].electorate) }
       co[c].listVersion++; IF(distrustsRestoredList, co[c].unconfirmed = co[c].electorate);
       EACH_MEMBER { IF(db[i].open == co[c].epoch, co[c].primary = i; co[c].isEnded = 0; co[c].wait = ttl) }
       /* A primary of an older epoch gets no lease, and the coordinator waits until it has stopped. */
       EACH_MEMBER { IF(db[i].open && db[i].open < co[c].epoch, stopServer(i)) }
       GOAL(seekRestoration, co[c].primary != 0 && !co[c].isEnded,
         "found: an outdated standby learns of a failover from the members\n") }
  od
}

init {
  atomic {
    CONFIGURE;
    EACH_MEMBER { db[i].list = EVERYBODY }
    db[0].open = 1; db[0].lease = ttl;
    for (i : 0 .. 1) { co[i].epoch = 1; co[i].isOpened = 1; co[i].electorate = EVERYBODY } i = N;
    co[0].standing = DECIDING; co[0].wait = ttl; co[1].standing = STANDBY;
    run coordinator(0); run coordinator(1); run member(0); run member(1); IF(members > 2, run member(2))
  }
  do
  /* Spec: LEASE-1. Code: enforceDeadlines. */
  :: d_step { !IS_CALM ->
       printf("-- a tick passes\n"); COUNT_DOWN(co[0].wait); COUNT_DOWN(co[1].wait); COUNT_DOWN(slow.left);
       EACH_MEMBER { COUNT_DOWN(db[i].promise); COUNT_DOWN(db[i].lease);
         IF(db[i].open && !db[i].lease, stopServer(i)) } skip }
  od
}
