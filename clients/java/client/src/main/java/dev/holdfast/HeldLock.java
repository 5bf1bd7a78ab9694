package dev.holdfast;

import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Consumer;

/**
 * A lock, a lock set or a leadership that has been granted. It can be lost at any time, and nothing interrupts the work then.
 * So check it, guard writes to Holdfast with {@link #guard()}, and send {@link #token()} to any other resource that it protects.
 */
public sealed class HeldLock permits LockHandle {
    final Claim claim;
    final Locks locks;

    HeldLock(Claim claim) {
        this.claim = claim;
        locks = claim.lease.locks;
    }

    /**
     * Returns the fencing token, which is larger than that of every earlier grant.
     *
     * @throws IllegalStateException for a lock set, which has one for each lock
     */
    public long token() {
        return guard().token();
    }

    /** Returns the fencing token of one lock of a set. */
    public long token(String name) {
        return guard(name).token();
    }

    /**
     * Returns the condition that this grant is still held, for {@link WriteOptions#guard}.
     *
     * @throws IllegalStateException for a lock set, which has one for each lock
     */
    public Guard guard() {
        return guard(single().name());
    }

    /** Returns the condition that one lock of a set is still held. */
    public Guard guard(String name) {
        LockName first = claim.target.first();
        Long token = claim.tokens.get(new LockName(first.namespace(), first.isElection(), name));
        if (token == null) {
            throw new IllegalArgumentException("\"" + name + "\" is not part of " + this);
        }
        return new Guard(first.kind(), name, token, claim.clusterId);
    }

    /** Returns whether it is held. This reads the local lease and the clock, and sends no request. */
    public boolean isHeld() {
        return lossReason().isEmpty();
    }

    /** Returns why it is no longer held. */
    public Optional<LossReason> lossReason() {
        synchronized (locks) {
            return Optional.ofNullable(claim.checkTime());
        }
    }

    /**
     * Checks that it is held, without a request.
     *
     * @throws LockLostException if it is not
     */
    public void check() {
        Optional<LossReason> reason = lossReason();
        if (reason.isPresent()) {
            throw new LockLostException(this, reason.get());
        }
    }

    /** Calls back once when it is lost, or soon if it has been. A release is no loss. Each callback has a thread of its own. */
    public void onLost(Consumer<LossReason> callback) {
        Objects.requireNonNull(callback);
        synchronized (locks) {
            claim.checkTime();
            claim.loss.listen(callback);
        }
    }

    /**
     * Turns an exclusive lock into a shared one without a gap, and keeps its token. Finish all writes first, because readers may
     * be admitted even if the call fails. It is safe to repeat.
     */
    public void downgrade() {
        LockName name = single();
        check();
        synchronized (locks) {
            claim.modes = Map.of(name, LockMode.SHARED);
        }
        change(new Request("POST", claim.path + "/downgrade").hedged(Request.WRITE_HEDGE));
        synchronized (locks) {
            locks.contention().wakeAfter(claim);
        }
    }

    /**
     * Moves the end of the maximum hold to this long from now. It sends no request.
     *
     * @throws LockLostException if the lock is not held
     */
    public void resetMaxHold(Duration fromNow) {
        long rest = Clock.nanos(LockOptions.notNegative("maximum hold", fromNow));
        synchronized (locks) {
            check();
            claim.endMaxHoldAt(Clock.now() + rest);
        }
    }

    /** Keeps others from acquiring a single lock until at least this long from now. A minimum hold never shrinks. */
    public void extendMinHold(Duration fromNow) {
        single();
        long rest = Clock.nanos(LockOptions.notNegative("minimum hold", fromNow));
        check();
        // The server counts from the grant, which the first attempt precedes.
        long sinceGrant = Clock.now() - claim.createdAt + rest;
        change(new Request("POST", claim.path + "/hold")
                .json(Map.of("min_hold_ms", Clock.millis(sinceGrant)))
                .hedged(Request.WRITE_HEDGE));
    }

    private void change(Request request) {
        try {
            locks.transport().send(request);
        } catch (HoldfastException e) {
            if (e.failure().is(Failure.CLAIM_ENDED)) {
                synchronized (locks) {
                    claim.revoke();
                }
            }
            throw e;
        }
    }

    private LockName single() {
        if (claim.target.isSet()) {
            throw new IllegalStateException("this needs a single lock, not " + this);
        }
        return claim.target.first();
    }

    @Override
    public String toString() {
        return claim.target.toString();
    }
}
