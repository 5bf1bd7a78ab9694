package dev.holdfast;

import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.concurrent.Future;
import java.util.function.Consumer;
import java.util.stream.Collectors;

/**
 * Keeps the sessions of a client alive, and signals the losses that only the clock shows (C6). It runs on the timer, under the
 * monitor of {@link Locks}. A session is in at most one of its calls at a time, so an outage does not add calls.
 */
final class Renewer {
    /** The server's limit of sessions in one request. */
    private static final int BATCH_MAX = 256;

    private static final int OWN_CALLS_MAX = 8;
    /** Timers stop during a suspend, so the clock is read at least this often. */
    private static final long SLEEP_MAX = 250 * Clock.MILLISECOND;

    private final Locks locks;
    private Future<?> alarm;
    private long alarmAt = Clock.NEVER;
    private int ownCalls;

    Renewer(Locks locks) {
        this.locks = locks;
    }

    /** Returns a keepalive that fails like any other call. */
    static Request confirmation(Lease lease) {
        return new Request("POST", Lease.path(lease.id) + "/keepalive").hedged(hedgeFor(lease.ttl));
    }

    private static long hedgeFor(long shortestTtl) {
        return Math.max(Request.READ_HEDGE, shortestTtl / 40);
    }

    /** It is less than a fifth of the TTL, which leaves time to learn that a session needs its own keepalive. */
    private static long period(Lease lease) {
        return lease.ttl / 6;
    }

    /** The last keepalive is sent one TTL before the session should expire. */
    private static long dueAt(Lease lease) {
        long lastAt = lease.neededUntil - lease.ttl;
        if (lease.renewedAt >= lastAt) {
            return Clock.NEVER;
        }
        long next = lease.triedAt + period(lease);
        return lease.triedAt < lastAt ? Math.min(next, lastAt) : next;
    }

    /** Schedules the renewal of a lease that has changed. */
    void lookAt(Lease lease) {
        wakeBy(Math.min(dueAt(lease), lease.expiresAt()));
    }

    void wakeBy(long time) {
        long limited = Math.min(time, Clock.now() + SLEEP_MAX);
        if (limited < alarmAt) {
            if (alarm != null) {
                alarm.cancel(false);
            }
            alarmAt = limited;
            alarm = locks.transport().threads().at(limited, this::tick);
        }
    }

    private void tick() {
        synchronized (locks) {
            alarmAt = Clock.NEVER;
            if (locks.leases().isEmpty()) {
                return;
            }
            // This comes first, so that nothing below can end the renewals.
            wakeBy(Clock.NEVER);
            List.copyOf(locks.leases()).forEach(this::checkTimes);
            List<Lease> known =
                    locks.leases().stream().filter(lease -> lease.id != null).toList();
            startDue(known);
            long now = Clock.now();
            known.stream()
                    .filter(lease -> lease.keepalive == null)
                    .mapToLong(Renewer::dueAt)
                    .filter(due -> due > now || ownCalls < OWN_CALLS_MAX)
                    .min()
                    .ifPresent(this::wakeBy);
        }
    }

    private void checkTimes(Lease lease) {
        lease.checkTime();
        if (!lease.hasEnded) {
            wakeBy(lease.expiresAt());
        }
        for (Claim claim : List.copyOf(lease.claims)) {
            if (claim.checkTime() == null) {
                wakeBy(claim.maxHoldAt);
            }
        }
    }

    private void startDue(List<Lease> known) {
        long now = Clock.now();
        long shortestTtl = known.stream().mapToLong(lease -> lease.ttl).min().orElse(0);
        Map<Boolean, List<Lease>> byNeedOfOwn = known.stream()
                .filter(lease -> lease.keepalive == null)
                .collect(Collectors.partitioningBy(lease -> lease.isOmitted || known.size() == 1));

        List<Lease> shared = byNeedOfOwn.get(false);
        OptionalLong nextTurn = shared.stream()
                .filter(lease -> dueAt(lease) <= now)
                .mapToLong(lease -> now + period(lease))
                .max();
        if (nextTurn.isPresent()) {
            List<Lease> due = shared.stream()
                    .filter(lease -> dueAt(lease) <= nextTurn.getAsLong())
                    .sorted(Comparator.comparingLong(lease -> lease.ttl))
                    .toList();
            for (int start = 0; start < due.size(); start += BATCH_MAX) {
                renewShared(due.subList(start, Math.min(start + BATCH_MAX, due.size())));
            }
        }
        byNeedOfOwn.get(true).stream()
                .filter(lease -> dueAt(lease) <= now)
                .sorted(Comparator.comparingLong(lease -> lease.renewedAt + lease.ttl))
                .limit(OWN_CALLS_MAX - ownCalls)
                .forEach(lease -> renewAlone(lease, shortestTtl));
    }

    /** Renews sessions, which are sorted by their TTL, with one call. */
    private void renewShared(List<Lease> batch) {
        // A longer call would keep a session alive on the server whose lease has ended here.
        long shortestTtl = batch.get(0).ttl;
        Request request = new Request("POST", "/v1/keepalives")
                .json(Map.of("sessions", batch.stream().map(lease -> lease.id).toList()));
        request.isOptional = true;
        Call call = start(request, shortestTtl, shortestTtl, outcome -> {
            Json renewed = outcome.failure() == null ? outcome.response().json().get("renewed") : Json.ABSENT;
            for (Lease lease : batch) {
                Json view = renewed.get(lease.id);
                lease.keepalive = null;
                lease.isOmitted = !view.get("ttl_ms").exists()
                        && (outcome.failure() == null || outcome.failure().kind() != Failure.Kind.OUTAGE);
                if (view.exists()) {
                    lease.renewed(outcome.response().sentAt(), view);
                }
            }
        });
        for (Lease lease : batch) {
            lease.keepalive = call;
            lease.hasOwnKeepalive = false;
        }
    }

    /** The session with the shortest TTL may be waiting for this call, so it sets the pace of the failover. */
    private void renewAlone(Lease lease, long shortestTtl) {
        ownCalls++;
        lease.triedAt = Clock.now();
        lease.hasOwnKeepalive = true;
        lease.keepalive = start(confirmation(lease), lease.ttl, shortestTtl, outcome -> {
            ownCalls--;
            lease.keepalive = null;
            lease.isOmitted = false;
            lease.keptAlive(outcome);
            if (outcome.failure() != null && lease.isRunning && !lease.hasEnded) {
                locks.transport()
                        .threads()
                        .warnLater("a keepalive of the session " + lease.id + " has failed: " + outcome.failure());
            }
        });
    }

    private Call start(Request request, long timeout, long shortestTtl, Consumer<Outcome> handler) {
        request.timeout = timeout;
        request.hedge = hedgeFor(shortestTtl);
        request.pauseMax = request.hedge;
        request.isPersistent = true;
        Call call = locks.transport().start(request);
        call.done()
                .thenAcceptAsync(
                        outcome -> {
                            synchronized (locks) {
                                wakeBy(Clock.now());
                                handler.accept(outcome);
                            }
                        },
                        locks.transport().threads().timer());
        return call;
    }
}
