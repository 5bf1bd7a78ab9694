package dev.holdfast;

import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;

/** One call of the program for a lock, a lock set or a leadership (C4). It runs in the caller's thread. */
final class Acquisition {
    /** The longest wait of one call. A proxy cuts a silent request off, and a frozen node is as silent as one that waits. */
    private static final long CALL_WAIT_MAX = 5 * Clock.SECOND;
    /** The longest wait of the first of several calls, so that a frozen node does not delay a free lock for long. */
    private static final long FIRST_WAIT_MAX = Clock.SECOND;
    /** A cycle can also form or dissolve in other processes, so a wait in the client's own queue looks this often. */
    private static final long RECHECK = Clock.SECOND;

    private static final long NESTING_WARNING_DELAY = Clock.SECOND;
    private static final long LONG_WAIT = 10 * Clock.SECOND;
    private static final Set<String> OWN_CLASSES = Set.of(Acquisition.class.getName(), Holdfast.class.getName());

    private final Locks locks;
    private final Target target;
    private final LockOptions options;
    private final boolean canWait;
    private final long waitEnd;
    private final String place;

    private Claim claim;
    private boolean isQueued;
    private boolean mayProbe;

    Acquisition(Locks locks, Target target, LockOptions options) {
        this.locks = locks;
        this.target = target;
        this.options = options;
        long defaultWait = options.minHold.isZero() ? Clock.NEVER : 0;
        long wait = options.maxWait == null ? defaultWait : Clock.nanos(options.maxWait);
        canWait = wait > 0;
        waitEnd = Clock.now() + wait;
        place = StackWalker.getInstance()
                .walk(frames -> frames.filter(frame -> !OWN_CLASSES.contains(frame.getClassName()))
                        .findFirst())
                .map(Object::toString)
                .orElse("an unknown place");
        // An invalid name must be rejected before there is anything to clean up.
        target.path("id");
    }

    Claim run() throws InterruptedException {
        for (int ends = 0; ; ends++) {
            if (Thread.interrupted()) {
                throw new InterruptedException();
            }
            boolean isLast = !hasTime();
            claim = locks.newClaim(target, options, canWait, place);
            isQueued = false;
            Claim watched = claim;
            Threads threads = locks.transport().threads();
            List<Future<?>> warnings = List.of(
                    threads.at(Clock.now() + NESTING_WARNING_DELAY, () -> warnIfNested(watched)),
                    threads.at(Clock.now() + LONG_WAIT, () -> warnIfUnchecked(watched)));
            try {
                hold();
                return claim;
            } catch (HoldfastException e) {
                if (isLast || !canQueueAgain(e.failure())) {
                    throw e;
                }
            } finally {
                warnings.forEach(warning -> warning.cancel(false));
                if (!claim.isDelivered) {
                    locks.release(claim);
                }
            }
            TimeUnit.NANOSECONDS.sleep(Call.backoff(ends));
        }
    }

    private boolean hasTime() {
        return Clock.now() < waitEnd;
    }

    /** A waiter holds nothing, so it can go on with new ids after its claim or its own session has ended. */
    private boolean canQueueAgain(Failure failure) {
        synchronized (locks) {
            LossReason ofSession = claim.lease.loss.reason();
            if (ofSession != null || failure.isSessionGone()) {
                return claim.ownsLease && ofSession != LossReason.CLOSED;
            }
            return failure.is(Failure.CLAIM_ENDED) || claim.loss.reason() == LossReason.REVOKED;
        }
    }

    private void hold() throws InterruptedException {
        rejectNesting();
        Lease lease = claim.lease;
        if (claim.ownsLease && target.isSet()) {
            outlastOutage(() -> lease.creation(claim.id)).orThrow();
            synchronized (locks) {
                lease.id = claim.id;
                locks.renewer().lookAt(lease);
            }
        }
        awaitGrant();
        boolean isOld;
        synchronized (locks) {
            isOld = lease.isOld(claim.createdAt);
        }
        // A response that took long may describe a grant that has ended since, and a lease must not start half over.
        if (isOld) {
            Outcome confirmation = outlastOutage(() -> Renewer.confirmation(lease));
            synchronized (locks) {
                lease.keptAlive(confirmation);
            }
            confirmation.orThrow();
        }
        deliver();
    }

    private void deliver() {
        synchronized (locks) {
            locks.start(claim.lease);
            throwIfEnded();
            claim.isDelivered = true;
            if (options.maxHold != null) {
                // Counted as its TTL is, a maximum hold of the same length needs no keepalive.
                long start = options.expiresAtMaxHold ? claim.lease.renewedAt : Clock.now();
                claim.endMaxHoldAt(start + Clock.nanos(options.maxHold));
            }
        }
    }

    private void rejectNesting() {
        synchronized (locks) {
            Optional<Claim> outer = canWait ? locks.contention().enclosingConflict(claim) : Optional.empty();
            if (outer.isPresent()) {
                String message = "this thread would wait for " + outer.get().target + ", which it has acquired at "
                        + outer.get().place;
                throw Failure.rejection(Failure.WOULD_DEADLOCK, message + ". Locks are not reentrant.")
                        .toException();
            }
        }
    }

    private void warnIfNested(Claim waiter) {
        synchronized (locks) {
            if (waiter.isWaiting()) {
                locks.contention()
                        .suspectedConflict(waiter)
                        .ifPresent(outer -> locks.transport()
                                .threads()
                                .warnLater("the call at " + place + " waits for " + outer.target
                                        + ", which the same thread has acquired at " + outer.place
                                        + ". Locks are not reentrant, so another thread must release it."));
            }
        }
    }

    private void warnIfUnchecked(Claim waiter) {
        synchronized (locks) {
            if (waiter.isWaiting() && !waiter.lease.hasWarned) {
                locks.contention().unnamed(waiter).ifPresent(other -> {
                    waiter.lease.hasWarned = true;
                    String message =
                            "the call at " + place + " still waits for " + target + ". If the holder of " + other.target
                                    + " at " + other.place + " waits for it, this may be an unreported deadlock.";
                    locks.transport().threads().warnLater(message);
                });
            }
        }
    }

    private void awaitGrant() throws InterruptedException {
        while (true) {
            boolean isPatient = hasTime();
            if (!isBehind(isPatient)) {
                Outcome outcome = outlastOutage(this::request);
                if (outcome.failure() == null) {
                    if (isGrant(outcome.response())) {
                        return;
                    }
                    continue;
                }
                throwUnlessOnlyOthersAreInTheWay(outcome.failure());
            }
            if (!canWait) {
                throw Failure.rejection(Failure.LOCK_HELD, "another user of the session waits for " + target)
                        .toException();
            }
            if (!isPatient) {
                throw waitTimeout();
            }
            awaitTurn(Math.min(Clock.now() + RECHECK, waitEnd));
        }
    }

    private void awaitTurn(long until) throws InterruptedException {
        while (!claim.mayHaveTurn && Clock.now() < until) {
            sleepUntil(until);
        }
    }

    /** A claim that may be queued on the server has had its turn, and only a request shows its grant. */
    private boolean isBehind(boolean isPatient) {
        synchronized (locks) {
            claim.mayHaveTurn = false;
            return !claim.ownsLease && !claim.mayExist && locks.contention().isBehind(claim, isPatient);
        }
    }

    private boolean isGrant(Response response) {
        Json view = response.jsonWith("state");
        if (canWait && "queued".equals(view.get("state").text())) {
            isQueued = true;
            return false;
        }
        Map<LockName, Long> tokens =
                target.tokens("held".equals(view.get("state").text()) ? view : Json.ABSENT);
        String session = response.jsonWith("session").get("session").text();
        synchronized (locks) {
            claim.tokens = tokens;
            claim.clusterId = response.clusterId();
            claim.knownAt = Clock.now();
            if (claim.lease.id == null) {
                claim.lease.id = session;
            }
            locks.contention().wakeAfter(claim);
        }
        return true;
    }

    /** The server does not queue a session behind itself, so the client waits for the session's other users (C13). */
    private void throwUnlessOnlyOthersAreInTheWay(Failure failure) {
        synchronized (locks) {
            if (failure.is(Failure.WOULD_DEADLOCK) && !locks.contention().isCallersCycle(claim, failure.problem())) {
                return;
            }
            if (failure.is(Failure.WAIT_TIMEOUT, Failure.CLAIM_ENDED) && !(claim.ownsLease && target.isSet())) {
                // The id has been used up, so no delayed attempt can be granted. Only a forced claim still
                // needs its release.
                claim.mayExist = failure.isForced();
            }
        }
        if (failure.is(Failure.CLAIM_ENDED)
                && "timed-out".equals(failure.problem().get("reason").text())) {
            // The response that said so was lost.
            throw waitTimeout();
        }
        throw failure.toException();
    }

    private HoldfastException waitTimeout() {
        return Failure.rejection(Failure.WAIT_TIMEOUT, target + " was not acquired in time")
                .toException();
    }

    /** Returns one call of the wait. All have the same claim id, which keeps the claim's place. */
    private Request request() {
        Map<String, Object> fields = target.fields();
        fields.put("label", options.label);
        if (!options.minHold.isZero()) {
            fields.put("min_hold_ms", Clock.millis(Clock.nanos(options.minHold)));
        }
        Request request = new Request("PUT", claim.path).hedged(Request.WRITE_HEDGE);
        synchronized (locks) {
            request.continues = claim.mayExist;
            if (claim.lease.id == null) {
                fields.put("ttl_ms", Clock.millis(claim.lease.ttl));
                fields.putIfAbsent("label", locks.transport().clientName());
            } else {
                fields.put("session", claim.lease.id);
            }
        }
        if (!canWait) {
            return request.json(fields);
        }
        long now = Clock.now();
        long longest = Math.min(CALL_WAIT_MAX, claim.lease.ttl / 3);
        boolean isLast = now + longest >= waitEnd;
        fields.put("keep_waiting", !isLast);
        if (!claim.ownsLease && addHolding(fields, isLast)) {
            return request.waitingJson(fields, now + Clock.MILLISECOND);
        }
        return request.waitingJson(
                fields, isLast ? waitEnd : now + (isQueued ? longest : Math.min(longest, FIRST_WAIT_MAX)));
    }

    /**
     * Returns whether the call is a probe. Threads behind this wait can give up at any time, so their claims are named only for
     * an instant.
     */
    private boolean addHolding(Map<String, Object> fields, boolean isLast) {
        synchronized (locks) {
            List<String> own = locks.contention().holding(claim, false);
            List<String> named = mayProbe && !isLast ? locks.contention().holding(claim, true) : own;
            fields.put("holding", named);
            mayProbe = named.equals(own);
            return !mayProbe;
        }
    }

    /** Repeats a call while the cluster cannot serve it and the wait has time left. */
    private Outcome outlastOutage(Supplier<Request> request) throws InterruptedException {
        for (int failures = 0; ; failures++) {
            Outcome outcome = call(request.get());
            Failure failure = outcome.failure();
            boolean isOutage = failure != null
                    && (failure.kind() == Failure.Kind.OUTAGE
                            || failure.kind() == Failure.Kind.DEFINITE && failure.status() >= 500);
            if (!isOutage || !hasTime()) {
                return outcome;
            }
            if (failures == 0) {
                Threads.warn("the cluster is unavailable, and the wait for " + target + " goes on: " + failure);
            }
            for (long end = Clock.now() + Call.backoff(failures); Clock.now() < end; ) {
                sleepUntil(end);
            }
        }
    }

    /** Makes a call that an interrupt or the end of the claim cancels. */
    private Outcome call(Request request) throws InterruptedException {
        throwIfEnded();
        Call call = locks.transport().start(request);
        call.done().thenRun(claim.signal::release);
        try {
            while (!call.done().isDone()) {
                sleepUntil(Clock.NEVER);
            }
            return call.done().join();
        } finally {
            Outcome outcome = call.cancel(Failure.closed());
            synchronized (locks) {
                claim.mayExist |= outcome.mayBeApplied();
            }
        }
    }

    private void sleepUntil(long time) throws InterruptedException {
        throwIfEnded();
        claim.signal.tryAcquire(time - Clock.now(), TimeUnit.NANOSECONDS);
        throwIfEnded();
    }

    private void throwIfEnded() {
        synchronized (locks) {
            LossReason reason = claim.checkTime();
            if (reason != null) {
                throw Locks.stopped(reason).toException();
            }
        }
    }
}
