package dev.holdfast;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;

/** Closes sessions without passing on the lock of work that still runs (C12). */
final class Closing {
    private static final int DELETIONS_MAX = 8;
    private static final long TIMEOUT = 5 * Clock.SECOND;

    private Closing() {}

    /** Ends the locks and waits of some sessions locally, and leaves the sessions to expire with their claims. */
    static void abandon(Locks locks, List<Lease> leases) {
        synchronized (locks) {
            for (Lease lease : leases) {
                lease.checkTime();
                lease.isSettled = true;
                lease.end(LossReason.CLOSED);
            }
        }
    }

    static void close(Locks locks, List<Lease> leases) {
        long graceEnd = Clock.now() + Claim.BLOCK_GRACE;
        dismiss(locks, leases).forEach(claim -> Threads.await(claim.released, graceEnd));

        Map<Lease, Request> deletions = new LinkedHashMap<>();
        synchronized (locks) {
            for (Lease lease : leases) {
                deletion(lease).ifPresent(request -> deletions.put(lease, request));
                lease.end(LossReason.CLOSED);
            }
        }
        deleteAll(locks, deletions);
    }

    /** Waits for the releases that are under way, because the process may be about to end. */
    static void finishReleases(Locks locks, long startedAt) {
        List<Claim> releasing;
        synchronized (locks) {
            releasing = List.copyOf(locks.releasing());
        }
        releasing.forEach(claim -> Threads.await(claim.released, startedAt + TIMEOUT));
    }

    /** Signals the end, and returns the claims that now end by themselves. A handle does not, nor does the calling block. */
    private static List<Claim> dismiss(Locks locks, List<Lease> leases) {
        synchronized (locks) {
            for (Lease lease : leases) {
                lease.checkTime();
                lease.dismiss(LossReason.CLOSED);
            }
            return leases.stream()
                    .flatMap(lease -> lease.claims.stream())
                    .filter(claim -> !claim.isDelivered || claim.isBlock && claim.caller != Thread.currentThread())
                    .toList();
        }
    }

    private static Optional<Request> deletion(Lease lease) {
        List<Claim> inUse = lease.claims.stream()
                .filter(claim -> claim.isDelivered && !claim.isReleased)
                .toList();
        if (lease.hasEnded || lease.id == null) {
            return Optional.empty();
        }
        Optional<Claim> running = inUse.stream().filter(claim -> claim.isBlock).findFirst();
        if (running.isPresent()) {
            lease.locks
                    .transport()
                    .threads()
                    .warnLater("the work under " + running.get().target
                            + " still runs, so the lock stays until that ends or its TTL has passed");
            return Optional.empty();
        }
        Request request = Request.deletion(lease.deletionPath);
        request.timeout = TIMEOUT;
        // Only a release by the holder skips the lock delay.
        return Optional.of(inUse.isEmpty() || lease.options.lockDelay.isZero() ? request : request.query("lost", true));
    }

    private static void deleteAll(Locks locks, Map<Lease, Request> deletions) {
        Semaphore slots = new Semaphore(DELETIONS_MAX);
        AtomicReference<Failure> failure = new AtomicReference<>();
        AtomicBoolean isOutage = new AtomicBoolean();
        for (Map.Entry<Lease, Request> deletion : deletions.entrySet()) {
            slots.acquireUninterruptibly();
            if (isOutage.get()) {
                slots.release();
                break;
            }
            locks.transport()
                    .start(deletion.getValue())
                    .done()
                    .thenAcceptAsync(
                            outcome -> {
                                if (outcome.failure() == null) {
                                    synchronized (locks) {
                                        deletion.getKey().isSettled = true;
                                    }
                                } else {
                                    failure.set(outcome.failure());
                                    isOutage.compareAndSet(
                                            false, outcome.failure().kind() != Failure.Kind.DEFINITE);
                                }
                                slots.release();
                            },
                            locks.transport().threads().timer());
        }
        slots.acquireUninterruptibly(DELETIONS_MAX);
        if (failure.get() != null) {
            Threads.warn("a session is left to expire, because it could not be ended: " + failure.get());
        }
    }
}
