package dev.holdfast;

import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;

/**
 * A session as the client knows it, with the time for which it is certain to be alive (C5). The monitor of {@link Locks}
 * guards it.
 *
 * <p>The lease of a session that exists for one claim does not run until the grant. Before that, no work depends on it, and
 * the cluster keeps the session and its place in the queue through an outage of any length.
 */
final class Lease {
    private static final long MARGIN = 10 * Clock.MILLISECOND;

    final Locks locks;
    final SessionOptions options;
    final long ttl;
    final Set<Claim> claims = new LinkedHashSet<>();
    /** It occurs before the lease ends while the session is being closed. */
    final Loss loss;

    /** It is null until the cluster is known to have the session, which is not renewed before. */
    String id;
    /** The path whose deletion ends the session. For one that a claim has created, it is that of the claim. */
    String deletionPath;
    /** The time at which the last request that created or renewed the session was sent. */
    long renewedAt = Clock.now();
    /** The time at which the session should expire in the cluster. */
    long neededUntil = Clock.NEVER;

    boolean isRunning;
    boolean hasEnded;
    /** Whether its claims need no deletion, because it is deleted or is meant to expire with them. */
    boolean isSettled;
    /** Whether a wait has warned that it may be an unreported deadlock. */
    boolean hasWarned;

    /** The time from which its next keepalive is counted. */
    long triedAt = renewedAt;
    /** The keepalive that it is in, or null. */
    Call keepalive;
    /** Whether that keepalive is for this session alone. */
    boolean hasOwnKeepalive;
    /** Whether a node has responded to the shared keepalive without renewing it. */
    boolean isOmitted;

    Lease(Locks locks, SessionOptions options) {
        this.locks = locks;
        this.options = options;
        ttl = Clock.nanos(options.ttl);
        loss = new Loss(locks.transport().threads());
    }

    static String path(String id) {
        return "/v1/sessions/" + Names.segment(id);
    }

    /** Returns the request that creates the session with an id. */
    Request creation(String newId) {
        String name = Objects.requireNonNullElse(options.name, locks.transport().clientName());
        long lockDelay = Clock.millis(Clock.nanos(options.lockDelay));
        return new Request("PUT", path(newId))
                .json(Map.of("ttl_ms", Clock.millis(ttl), "lock_delay_ms", lockDelay, "name", name))
                .hedged(Request.WRITE_HEDGE);
    }

    long expiresAt() {
        return isRunning ? renewedAt + ttl - ttl / 100 - MARGIN : Clock.NEVER;
    }

    /** Returns whether something that was confirmed at a time is too old to start from without a keepalive. */
    boolean isOld(long confirmedAt) {
        return Clock.now() - confirmedAt > ttl / 3;
    }

    /** Reads the clock, so that a process that was paused sees its loss before any timer runs. */
    void checkTime() {
        if (!hasEnded && Clock.now() >= expiresAt()) {
            if (neededUntil != Clock.NEVER) {
                // A new leader would give the session its full TTL again.
                claims.forEach(claim -> claim.releaseAt(neededUntil));
            }
            end(LossReason.LEASE_EXPIRED);
        }
    }

    /** Records the outcome of the session's own keepalive. */
    void keptAlive(Outcome outcome) {
        if (outcome.failure() == null) {
            renewed(outcome.response().sentAt(), outcome.response().json());
        } else if (outcome.failure().isSessionGone()) {
            checkTime();
            List<Claim> granted = claims.stream().filter(Claim::isGranted).toList();
            end(LossReason.SESSION_ENDED);
            if (outcome.failure().isForced()) {
                granted.forEach(Claim::revoke);
            }
        }
    }

    /** Records a keepalive that has succeeded, and revokes the grants that it does not list (C7). */
    void renewed(long sentAt, Json view) {
        checkTime();
        if (hasEnded || !view.get("ttl_ms").exists()) {
            return;
        }
        // Another cluster can have a session with the same number, and a shorter TTL.
        if (view.get("ttl_ms").number() >= Clock.millis(ttl)) {
            renewedAt = Math.max(renewedAt, sentAt);
        }
        triedAt = Math.max(triedAt, sentAt);
        Map<String, Map<LockName, Long>> listed = new HashMap<>();
        for (Json entry : view.get("claims").list()) {
            if ("held".equals(entry.get("state").text())) {
                listed.computeIfAbsent(entry.get("claim").text(), claim -> new HashMap<>())
                        .put(
                                LockName.of(entry.get("namespace").text(), entry),
                                entry.get("fencing_token").number());
            }
        }
        for (Claim claim : List.copyOf(claims)) {
            // A keepalive that was sent earlier may have been processed before the grant.
            if (claim.isGranted() && claim.knownAt <= sentAt && !claim.tokens.equals(listed.get(claim.id))) {
                claim.revoke();
            }
        }
    }

    /** Ends all its locks and waits. The lease goes on, and covers the time that their work needs to stop. */
    void dismiss(LossReason reason) {
        loss.occur(reason);
        claims.forEach(claim -> claim.lose(reason));
    }

    /** Ends the lease for good, and its renewal. */
    void end(LossReason reason) {
        hasEnded = true;
        dismiss(reason);
        List.copyOf(claims).forEach(locks::forget);
        locks.leases().remove(this);
        if (keepalive != null && hasOwnKeepalive) {
            keepalive.cancel(Failure.of(Failure.CLOSED, "the session has ended"));
        }
    }
}
