package dev.holdfast;

import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** The sessions and claims of a client. Its monitor guards them all, and is never held during a wait or a callback. */
final class Locks {
    private final Transport transport;
    private final Set<Lease> leases = new LinkedHashSet<>();
    private final Set<Claim> releasing = new HashSet<>();
    private final Contention contention = new Contention();
    private final Renewer renewer;
    private boolean isSealed;

    Locks(Transport transport) {
        this.transport = transport;
        renewer = new Renewer(this);
    }

    Transport transport() {
        return transport;
    }

    /** Returns the leases that have not ended. */
    Set<Lease> leases() {
        return leases;
    }

    /** Returns the claims whose deletion is under way. */
    Set<Claim> releasing() {
        return releasing;
    }

    Contention contention() {
        return contention;
    }

    Renewer renewer() {
        return renewer;
    }

    /** Rejects all further sessions and claims, and returns the leases that exist. */
    synchronized List<Lease> seal() {
        isSealed = true;
        return List.copyOf(leases);
    }

    synchronized Lease newLease(SessionOptions options) {
        if (isSealed) {
            throw Failure.closed().toException();
        }
        Lease lease = new Lease(this, options);
        leases.add(lease);
        return lease;
    }

    /** Creates a session for the program. */
    Lease openSession(SessionOptions options) {
        String id = Names.randomId();
        Lease lease = newLease(options);
        try {
            transport.send(lease.creation(id));
            boolean isOld;
            synchronized (this) {
                lease.id = id;
                lease.deletionPath = Lease.path(id);
                isOld = lease.isOld(lease.renewedAt);
            }
            if (isOld) {
                Response response = transport.send(Renewer.confirmation(lease));
                synchronized (this) {
                    lease.renewed(response.sentAt(), response.json());
                }
            }
            start(lease);
            return lease;
        } catch (RuntimeException e) {
            // It owns nothing, so it may as well expire.
            synchronized (this) {
                lease.end(LossReason.CLOSED);
            }
            throw e;
        }
    }

    /** Makes a lease run, from its last renewal. */
    synchronized void start(Lease lease) {
        lease.isRunning = true;
        lease.checkTime();
        if (lease.loss.reason() != null) {
            throw stopped(lease.loss.reason()).toException();
        }
        renewer.lookAt(lease);
    }

    /** Returns the error of a call whose session or claim has ended. */
    static Failure stopped(LossReason reason) {
        return Failure.of(
                reason == LossReason.CLOSED ? Failure.CLOSED : "lock-lost",
                "the lock was not acquired: " + reason.description());
    }

    /** Puts a claim at the end of its session's queue, without sending it. */
    synchronized Claim newClaim(Target target, LockOptions options, boolean canWait, String place) {
        Lease lease;
        if (options.session == null) {
            lease = newLease(
                    options.ttl == null
                            ? SessionOptions.defaults()
                            : SessionOptions.defaults().ttl(options.ttl));
        } else {
            lease = options.session.leaseIn(this);
            lease.checkTime();
            if (lease.loss.reason() != null) {
                throw stopped(lease.loss.reason()).toException();
            }
        }
        Claim claim = new Claim(target, lease, options, canWait, place);
        if (claim.ownsLease) {
            lease.deletionPath = target.isSet() ? Lease.path(claim.id) : claim.path;
        }
        lease.claims.add(claim);
        contention.add(claim);
        return claim;
    }

    /** Removes a claim that is in no other claim's way any more. */
    void forget(Claim claim) {
        if (claim.lease.claims.remove(claim)) {
            contention.remove(claim);
        }
    }

    /** Ends a claim, and deletes it in the background (C8). It does not block, and is safe to repeat. */
    synchronized CompletableFuture<Failure> release(Claim claim) {
        if (claim.isReleased) {
            return claim.released;
        }
        claim.markReleased();
        if (claim.mayExist && !claim.lease.isSettled) {
            releasing.add(claim);
            delete(claim, 0);
        } else {
            deleted(claim, null);
        }
        return claim.released;
    }

    private void delete(Claim claim, int failures) {
        Call call = transport.start(Request.deletion(claim.ownsLease ? claim.lease.deletionPath : claim.path));
        call.done()
                .thenAcceptAsync(
                        outcome -> {
                            Failure failure = outcome.failure();
                            deleted(claim, failure);
                            if (failure != null && !failure.is("invalid-name", "namespace-not-found")) {
                                transport
                                        .threads()
                                        .at(
                                                Clock.now() + Call.backoff(failures),
                                                () -> deleteAgain(claim, failures + 1, failure.isTransient()));
                            }
                        },
                        transport.threads().timer());
    }

    /** The keepalives of a shared session would keep the claim for ever, and its own session keeps it for up to an hour. */
    private synchronized void deleteAgain(Claim claim, int failures, boolean isTransient) {
        boolean mayBeWorthIt = isTransient && !isSealed && Clock.now() < claim.releasedAt + claim.lease.ttl;
        if (claim.ownsLease ? mayBeWorthIt : !claim.lease.hasEnded) {
            delete(claim, failures);
        }
    }

    private synchronized void deleted(Claim claim, Failure failure) {
        releasing.remove(claim);
        forget(claim);
        claim.released.complete(failure);
    }
}
