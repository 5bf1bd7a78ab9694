package dev.holdfast;

import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;

/** A lock, a lock set or a leadership, from its request to its release. The monitor of {@link Locks} guards it. */
final class Claim {
    /** The time that a block gets to end after its lock was taken from it. */
    static final long BLOCK_GRACE = 5 * Clock.SECOND;

    final String id = Names.randomId();
    final Target target;
    final String path;
    final Lease lease;
    final boolean ownsLease;
    final Thread caller = Thread.currentThread();
    /** The place in the program that has asked for it. */
    final String place;
    /** Whether its caller is certain to release it, when its work has ended. */
    final boolean isBlock;

    final boolean expiresAtMaxHold;
    final boolean canWait;
    final Loss loss;
    /** It is earlier than any attempt. */
    final long createdAt = Clock.now();
    /** Wakes the caller, who waits for nothing else. */
    final Semaphore signal = new Semaphore(0);
    /** Completes when it is released, and the first call that deletes it has ended. The value is its failure, or null. */
    final CompletableFuture<Failure> released = new CompletableFuture<>();

    Map<LockName, LockMode> modes;
    /** The locks in the last {@code would-deadlock} that the server gave it. */
    Set<LockName> cycle = Set.of();
    /** Whether a request may have created it, or its own session. */
    boolean mayExist;
    /** Whether something in its way has changed since it last looked. */
    volatile boolean mayHaveTurn;
    /** Whether the program has got it. */
    boolean isDelivered;

    boolean isReleased;
    long releasedAt;

    /** These describe the grant. */
    Map<LockName, Long> tokens = Map.of();

    String clusterId;
    long knownAt;
    long maxHoldAt = Clock.NEVER;
    private Future<?> plannedRelease;

    Claim(Target target, Lease lease, LockOptions options, boolean canWait, String place) {
        this.target = target;
        this.lease = lease;
        this.canWait = canWait;
        this.place = place;
        path = target.path(id);
        modes = target.modes();
        ownsLease = options.session == null;
        isBlock = options.isScoped;
        expiresAtMaxHold = options.expiresAtMaxHold;
        loss = new Loss(lease.locks.transport().threads());
    }

    boolean isGranted() {
        return !tokens.isEmpty();
    }

    boolean isHeld() {
        return isGranted() && loss.reason() == null;
    }

    boolean isWaiting() {
        return !isGranted() && loss.reason() == null;
    }

    void offerTurn() {
        mayHaveTurn = true;
        signal.release();
    }

    /** Returns why it has ended, or null. It reads the clock. */
    LossReason checkTime() {
        lease.checkTime();
        if (Clock.now() >= maxHoldAt && lose(LossReason.MAX_HOLD)) {
            long grace = Math.max(Clock.nanos(lease.options.lockDelay), isBlock ? BLOCK_GRACE : 0);
            releaseAt(Clock.now() + grace);
        }
        return loss.reason();
    }

    void endMaxHoldAt(long time) {
        maxHoldAt = time;
        if (expiresAtMaxHold) {
            lease.neededUntil = time;
            lease.locks.renewer().lookAt(lease);
        }
        lease.locks.renewer().wakeBy(time);
    }

    /** Releases it at a time, unless its holder has by then. */
    void releaseAt(long time) {
        if (plannedRelease == null) {
            plannedRelease = lease.locks.transport().threads().at(time, () -> lease.locks.release(this));
        }
    }

    /** Returns whether it had not ended before. */
    boolean lose(LossReason reason) {
        signal.release();
        return loss.occur(reason);
    }

    /** Records that the cluster no longer has the grant. A forced lock stays closed until its release: a block's is at its end. */
    void revoke() {
        checkTime();
        lose(LossReason.REVOKED);
        lease.locks.forget(this);
        if (ownsLease) {
            lease.end(LossReason.REVOKED);
        }
        if (!isBlock || !isDelivered) {
            lease.locks.release(this);
        }
    }

    /** Ends it locally. A session that exists only for it is no longer renewed, so it ends even if its deletion fails. */
    void markReleased() {
        checkTime();
        isReleased = true;
        releasedAt = Clock.now();
        lose(LossReason.RELEASED);
        if (plannedRelease != null) {
            plannedRelease.cancel(false);
        }
        if (ownsLease) {
            lease.end(LossReason.RELEASED);
        }
    }
}
